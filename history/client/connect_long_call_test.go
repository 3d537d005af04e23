// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// busyNode is ready, and reports the progress of any other request for the given time. It then sends
// the ending. With no time, it never responds.
type busyNode struct {
	time   time.Duration
	ending string
}

func (n busyNode) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/-/ready") {
		return new(fakeNode).RoundTrip(r)
	}
	if n.time == 0 {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	out, in := io.Pipe()
	go func() {
		for end := time.Now().Add(n.time); time.Now().Before(end) && r.Context().Err() == nil; {
			fmt.Fprintln(in, "{}")
			time.Sleep(30 * time.Second)
		}
		if r.Context().Err() == nil {
			fmt.Fprint(in, n.ending)
		}
		in.CloseWithError(r.Context().Err())
	}()
	header := http.Header{"Content-Type": {"application/vnd.deucalion.progress"}}
	return &http.Response{Request: r, StatusCode: http.StatusOK, Header: header, Body: out}, nil
}

func TestLongCallWithSeveralAddresses(t *testing.T) {
	const work, response = 90 * time.Minute, `{"code":200}` + "\n" + `{"data":"done"}`
	for name, c := range map[string]struct {
		nodes    []busyNode
		duration time.Duration
		fails    bool
	}{
		"first node":           {[]busyNode{{work, response}, {}}, work, false},
		"second node":          {[]busyNode{{work, ""}, {work, response}}, 2 * work, false},
		"second node is stuck": {[]busyNode{{work, ""}, {}}, work + time.Hour, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, s, _ := fakeCluster(t, "")
			for i, node := range c.nodes {
				s.Client.Transport.(*failover).nodes[i].Client.Transport = node
			}
			start := time.Now()
			got, err := Get[string](ctx, s.Endpoint, "api/v1/admin/export", nil)
			require.WithinDuration(t, start.Add(c.duration), time.Now(), time.Minute, name)
			if c.fails {
				require.Error(t, err, name)
				return
			}
			require.NoError(t, err, name)
			require.Equal(t, "done", *got, name)
		})
	}
}
