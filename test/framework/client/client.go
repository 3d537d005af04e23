// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package client is an HTTP client for the remote write, remote read, query and admin APIs of
// Prometheus and Deucalion.
//
// It imports none of Deucalion's own packages, so that a bug in them cannot cancel itself out in a
// test. It also works against a stock Prometheus, which lets tests compare the two servers.
package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Consistency levels, as sent in the X-Deucalion-Consistency header.
const (
	Local        = "local"
	Bounded      = "bounded"
	Linearizable = "linearizable"
)

// ErrStatus is wrapped by the error for any response with a status other than 2xx.
var ErrStatus = errors.New("unexpected status")

// Client sends requests to one server. Safe for concurrent use, provided that its fields are not
// changed after the first request.
type Client struct {
	// URL is the server's base URL without a trailing slash, such as http://127.0.0.1:9090.
	URL string
	// HTTP is the underlying HTTP client.
	HTTP *http.Client
	// Header is added to every request.
	Header http.Header
}

// New returns a client for the server at the given base URL. Requests time out after two minutes.
func New(base string) *Client {
	transport := &http.Transport{MaxIdleConnsPerHost: 16, IdleConnTimeout: 10 * time.Second}
	return &Client{
		URL:    strings.TrimSuffix(base, "/"),
		HTTP:   &http.Client{Transport: transport, Timeout: 2 * time.Minute},
		Header: http.Header{},
	}
}

// At returns a copy of c that reads at the given consistency level. An empty level selects the
// server's default. The copy shares connections with c.
func (c *Client) At(level string) *Client {
	d := *c
	d.Header = c.Header.Clone()
	d.Header.Del("X-Deucalion-Consistency")
	if level != "" {
		d.Header.Set("X-Deucalion-Consistency", level)
	}
	return &d
}

// Close closes idle connections.
func (c *Client) Close() { c.HTTP.CloseIdleConnections() }

// Response is an HTTP response whose body has been read in full.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
}

// Err returns nil for a 2xx status. Otherwise it returns an error that wraps ErrStatus and quotes
// the response body.
func (r *Response) Err() error {
	if r.Status/100 == 2 {
		return nil
	}
	body := strings.TrimSpace(string(r.Body))
	if len(body) > 500 {
		body = body[:500] + "..."
	}
	return fmt.Errorf("%w %d: %s", ErrStatus, r.Status, body)
}

// Do sends a request to path, which must start with a slash. It returns an error only if no
// complete response was received, regardless of the status code.
func (c *Client) Do(ctx context.Context, method, path string, header http.Header, body []byte) (*Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, c.URL+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	for _, h := range []http.Header{c.Header, header} {
		for name, values := range h {
			req.Header[name] = values
		}
	}
	resp, err := c.HTTP.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	if err != nil {
		return nil, fmt.Errorf("read response: %w", err)
	}
	return &Response{Status: resp.StatusCode, Header: resp.Header, Body: data}, nil
}

// Get sends a GET request with the given query parameters. A non-2xx status is an error.
func (c *Client) Get(ctx context.Context, path string, params url.Values) (*Response, error) {
	if len(params) > 0 {
		path += "?" + params.Encode()
	}
	return c.must(ctx, http.MethodGet, path, nil, nil)
}

// Post sends params as a form. A non-2xx status is an error.
func (c *Client) Post(ctx context.Context, path string, params url.Values) (*Response, error) {
	form := http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}
	return c.must(ctx, http.MethodPost, path, form, []byte(params.Encode()))
}

func (c *Client) must(ctx context.Context, method, path string, header http.Header, body []byte) (*Response, error) {
	resp, err := c.Do(ctx, method, path, header, body)
	if err != nil {
		return nil, err
	}
	if err := resp.Err(); err != nil {
		return resp, fmt.Errorf("%s %s: %w", method, path, err)
	}
	return resp, nil
}
