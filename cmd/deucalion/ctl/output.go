// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/url"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/history/client"
)

// orEmpty returns a slice that JSON encodes as [] rather than null.
func orEmpty[T any](list []T) []T { return append([]T{}, list...) }

func commandLogger(w io.Writer) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

// getAndWarn is like client.Get, but also prints the warnings of the response.
func getAndWarn[T any](ctx context.Context, base client.Endpoint, path string, params url.Values, stderr io.Writer) (*T, error) {
	return callAndWarn[T](ctx, base, http.MethodGet, path, params, stderr)
}

// callAndWarn is like getAndWarn, for any method.
func callAndWarn[T any](ctx context.Context, base client.Endpoint, method, path string, params url.Values, stderr io.Writer) (*T, error) {
	resp, err := client.ReadResponse[T](client.Do(ctx, base.WithQuery(params), method, path, nil, nil))
	cli.PrintWarnings(stderr, resp.Warnings)
	return resp.Data, err
}
