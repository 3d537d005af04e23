// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"encoding/json"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/history/client"
)

// oldestLevel is the log format level of 0.8.0, the oldest release to which the commands talk.
const oldestLevel = 20

// releaseCheck refuses to call the API of a cluster that runs an older release, because its nodes
// may ignore a parameter, or lack a safety check of a restart. It reads the cluster status before
// each request until that has given an answer. Safe for concurrent use.
type releaseCheck struct {
	next   http.RoundTripper
	passed atomic.Bool
}

// RoundTrip fails with client.ErrOldRelease instead of sending req to such a cluster.
func (c *releaseCheck) RoundTrip(req *http.Request) (*http.Response, error) {
	const api, statusPath = "/api/v1/", "/api/v1/cluster"
	prefixEnd := strings.LastIndex(req.URL.Path, api)
	if c.passed.Load() || prefixEnd < 0 {
		return c.next.RoundTrip(req)
	}
	if strings.HasSuffix(req.URL.Path, statusPath) {
		return c.readStatus(req)
	}
	status := req.Clone(req.Context())
	status.Method, status.Header = http.MethodGet, http.Header{}
	status.Body, status.GetBody, status.ContentLength = nil, nil, 0
	status.URL.Path, status.URL.RawPath, status.URL.RawQuery = req.URL.Path[:prefixEnd]+statusPath, "", ""
	resp, err := c.readStatus(status)
	if err != nil {
		closeBody(req.Body)
		return nil, err
	}
	bufferBody(resp) // The connection can then serve req.
	return c.next.RoundTrip(req)
}

// readStatus sends a request for the cluster status, and checks the response.
func (c *releaseCheck) readStatus(req *http.Request) (*http.Response, error) {
	resp, err := c.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK && runsOldRelease(bufferBody(resp)) {
		return nil, client.ErrOldRelease
	}
	// A role that may not read the status may not delete samples or restart nodes either.
	c.passed.Store(resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusForbidden)
	return resp, nil
}

// runsOldRelease reports whether a cluster status shows a running node of 0.7.0 or earlier. It goes
// by the levels that the nodes support, because a build can have any version. A cluster that has
// reached oldestLevel rejects such a node, and must stay manageable.
func runsOldRelease(status []byte) bool {
	var response struct {
		Data struct {
			Level uint32 `json:"level"`
			Nodes []struct {
				Role  string `json:"role"`
				Level uint32 `json:"level"`
			} `json:"nodes"`
		} `json:"data"`
	}
	if json.Unmarshal(status, &response) != nil || response.Data.Level >= oldestLevel {
		return false
	}
	for _, n := range response.Data.Nodes {
		hasReported := n.Role != "unreachable" && n.Level > 0
		if hasReported && n.Level < oldestLevel {
			return true
		}
	}
	return false
}

// CloseIdleConnections is called by the http.Client method of the same name.
func (c *releaseCheck) CloseIdleConnections() {
	if next, ok := c.next.(idleCloser); ok {
		next.CloseIdleConnections()
	}
}
