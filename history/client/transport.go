// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"net/http"
)

type httpClientKey struct{}

// WithHTTPClient returns a context that makes the functions of this package send their requests
// with c instead of http.DefaultClient. This also applies to backups and restores that run with the
// context, but not to their requests to object storage.
func WithHTTPClient(ctx context.Context, c *http.Client) context.Context {
	return context.WithValue(ctx, httpClientKey{}, c)
}

func httpClient(ctx context.Context) *http.Client {
	if c, ok := ctx.Value(httpClientKey{}).(*http.Client); ok {
		return c
	}
	return http.DefaultClient
}

// ResponseError reads the body of an unsuccessful response and returns a *StatusError.
func ResponseError(resp *http.Response) error { return ReadError(resp) }
