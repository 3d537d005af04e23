// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"bytes"
	"io"
	"net/http"
	"strings"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// observer passes on what the clients hide: the sizes in a listing, and the progress of an upload.
// The clients read up to 64 MiB of an object before they send it, so on a slow link the reads alone
// would look like a stall.
type observer struct{ next http.RoundTripper }

func observe(next http.RoundTripper) http.RoundTripper { return observer{next} }

func (o observer) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx := r.Context()
	if r.Body != nil && r.Body != http.NoBody {
		r = r.WithContext(ctx) // A round tripper must not change its argument.
		r.Body = struct {
			io.Reader
			io.Closer
		}{progress.Reader(ctx, r.Body), r.Body}
	}
	resp, err := o.next.RoundTrip(r)
	sizes := sizesOf(ctx)
	if err != nil || sizes == nil || resp.StatusCode != http.StatusOK || strings.Contains(resp.Header.Get("Content-Type"), "json") {
		return resp, err
	}
	page, err := io.ReadAll(resp.Body)
	_ = resp.Body.Close()
	if err != nil {
		return nil, err
	}
	sizes.addPage(page)
	resp.Body = io.NopCloser(bytes.NewReader(page))
	return resp, nil
}
