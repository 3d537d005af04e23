// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/cli"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/util/apiresponse"
)

// orEmpty returns a slice that JSON encodes as [] rather than null.
func orEmpty[T any](list []T) []T { return append([]T{}, list...) }

// formatBytes returns a size in the largest binary unit that fits.
func formatBytes(n int64) string {
	size, units := float64(n)/1024, []string{"KiB", "MiB", "GiB", "TiB"}
	for ; size >= 1024 && len(units) > 1; size /= 1024 {
		units = units[1:]
	}
	return fmt.Sprintf("%.1f %s", size, units[0])
}

// formatTime formats a timestamp in milliseconds as RFC 3339.
func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

func commandLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

// getAndWarn is like client.Get, but also prints the warnings of the response.
func getAndWarn[T any](ctx context.Context, base *url.URL, path string, params url.Values, stderr io.Writer) (*T, error) {
	return callAndWarn[T](ctx, base, http.MethodGet, path, params, stderr)
}

// callAndWarn is like getAndWarn, for any method.
func callAndWarn[T any](ctx context.Context, base *url.URL, method, path string, params url.Values, stderr io.Writer) (*T, error) {
	target := *base
	target.RawQuery = params.Encode()
	resp, err := apiresponse.Read[T](client.Do(ctx, &target, method, path, nil, nil))
	cli.PrintWarnings(stderr, resp.Warnings)
	return resp.Data, err
}
