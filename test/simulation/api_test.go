// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"time"

	apiclient "github.com/deucaliondb/deucalion/history/client"
)

// These are the defaults of the flags.
const (
	maxStaleness  = 10 * time.Second
	lookbackDelta = 5 * time.Minute
)

var apiURL = &url.URL{Scheme: "http", Host: "deucalion.invalid"}

// endpoint returns the API of p for backups, restores and other clients.
func (p *process) endpoint() apiclient.Endpoint {
	return apiclient.Endpoint{URL: apiURL, Client: &http.Client{Transport: handlerTransport{p.handler}}}
}

// call sends a request to the API of p. It claims HTTP/2, which gRPC needs.
func (p *process) call(ctx context.Context, method, uri string, header http.Header, body io.Reader) *httptest.ResponseRecorder {
	response, request := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, method, uri, body)
	request.Header, request.ProtoMajor = header, 2
	p.handler.ServeHTTP(response, request)
	return response
}

type handlerTransport struct{ http.Handler }

func (t handlerTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	w, served := httptest.NewRecorder(), httptest.NewRequestWithContext(r.Context(), r.Method, r.URL.String(), r.Body)
	served.Header = r.Header
	t.ServeHTTP(w, served)
	resp := w.Result()
	resp.Request = r
	return resp, nil
}
