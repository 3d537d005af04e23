// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"io"
	"net/url"
)

// MinIndex is the request header that makes a server wait until it has applied a log index.
//
// Deprecated: Fetch sets the header itself.
const MinIndex = minIndexHeader

// Call sends a request and returns the "data" field of the response.
//
// Deprecated: Use Get, PostForm or Do.
func Call[T any](ctx context.Context, base *url.URL, method, path, contentType string, body io.Reader) (*T, error) {
	var header map[string]string
	if body != nil {
		header = map[string]string{"Content-Type": contentType}
	}
	return dataOf[T](Do(ctx, base, method, path, header, body))
}
