// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

// readRequest returns the body of a remote read request. start and end are in seconds.
func readRequest(t *testing.T, start, end int64, types []prompb.ReadRequest_ResponseType, matchers ...*prompb.LabelMatcher) string {
	t.Helper()
	body, err := (&prompb.ReadRequest{AcceptedResponseTypes: types, Queries: []*prompb.Query{{
		StartTimestampMs: start * 1000, EndTimestampMs: end * 1000, Matchers: matchers,
	}}}).Marshal()
	require.NoError(t, err)
	return string(snappy.Encode(nil, body))
}

func (i *instance) remoteRead(t *testing.T, last int64, types ...prompb.ReadRequest_ResponseType) response {
	t.Helper()
	a := i.do(http.MethodPost, "/api/v1/read", readRequest(t, last-1, last, types, &prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: "a|b"}))
	require.Equal(t, 200, a.code, a.text)
	require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))
	return a
}

// A concurrency limit of 0 means no limit, as the flag's help says.
func TestRemoteReadWithoutLimit(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.RemoteRead.Concurrency = 0 })
	last := i.write(t, "a", 1, 2, 3)
	done := make(chan int, 1)
	go func() { done <- i.remoteRead(t, last).code }()
	select {
	case code := <-done:
		require.Equal(t, http.StatusOK, code)
	case <-time.After(30 * time.Second):
		t.Fatal("timed out waiting for the response")
	}
}
