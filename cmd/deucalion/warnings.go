// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/deucaliondb/deucalion/history/client"
)

// getAndWarn is like client.Get, but also prints the warnings of the response.
func getAndWarn[T any](ctx context.Context, base *url.URL, path string, params url.Values, stderr io.Writer) (*T, error) {
	const maxResponseBytes = 256 << 20
	target := *base
	target.RawQuery = params.Encode()
	resp, err := client.Do(ctx, &target, http.MethodGet, path, nil, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, client.ResponseError(resp)
	}
	var body struct {
		Data     *T
		Warnings []string
	}
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxResponseBytes)).Decode(&body); err != nil {
		return nil, fmt.Errorf("read the response of %s: %w", path, err)
	}
	if body.Data == nil {
		return nil, fmt.Errorf("the response of %s has no data; check --url", path)
	}
	printWarnings(stderr, body.Warnings)
	return body.Data, nil
}
