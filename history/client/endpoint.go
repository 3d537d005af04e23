// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"cmp"
	"net/http"
	"net/url"
)

// Endpoint is the HTTP API of a node or a load balancer.
type Endpoint struct {
	URL *url.URL
	// Client adds the credentials and the TLS settings. Nil means http.DefaultClient.
	Client *http.Client

	local bool // See Local.
}

// Local returns e with the read consistency "local", with which a node also responds before it has
// caught up.
func (e Endpoint) Local() Endpoint {
	e.local = true
	return e
}

// WithQuery returns e with the given query parameters.
func (e Endpoint) WithQuery(params url.Values) Endpoint {
	e.URL = new(*e.URL)
	e.URL.RawQuery = params.Encode()
	return e
}

func (e Endpoint) httpClient() *http.Client { return cmp.Or(e.Client, http.DefaultClient) }
