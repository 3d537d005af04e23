// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"fmt"
	"net"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
)

// labelSource is a storage whose label names come from a function.
type labelSource struct {
	storage.SampleAndChunkQueryable
	names func(context.Context) []string
}

func (s labelSource) Querier(int64, int64) (storage.Querier, error) {
	return labelQuerier{storage.NoopQuerier(), s.names}, nil
}

type labelQuerier struct {
	storage.Querier
	names func(context.Context) []string
}

func (q labelQuerier) LabelNames(ctx context.Context, _ *storage.LabelHints, _ ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.names(ctx), nil, nil
}

func TestReadEndsWhenClientLeaves(t *testing.T) {
	const multipart = "--b\r\nContent-Disposition: form-data; name=\"limit\"\r\n\r\n1\r\n--b--\r\n"
	for name, request := range map[string]struct{ method, contentType, body string }{
		"no body":         {"GET", "", ""},
		"GET with a body": {"GET", formType, "a=b"},
		"form":            {"POST", formType, "limit=1"},
		"JSON":            {"POST", "application/json", "{}"},
		"multipart":       {"POST", "multipart/form-data; boundary=b", fmt.Sprintf("%s%9000s", multipart, "")},
	} {
		t.Run(name, func(t *testing.T) {
			started, canceled := make(chan struct{}), make(chan bool, 1)
			i := newInstance(t, func(c *api.Config) {
				c.Source = labelSource{c.Source, func(ctx context.Context) []string {
					close(started)
					select {
					case <-ctx.Done():
					case <-time.After(10 * time.Second):
					}
					canceled <- ctx.Err() != nil
					return nil
				}}
			})
			server := httptest.NewServer(i.handler)
			defer server.Close()
			conn, err := net.Dial("tcp", server.Listener.Addr().String())
			require.NoError(t, err)
			_, err = fmt.Fprintf(conn, "%s /api/v1/labels HTTP/1.1\r\nHost: a\r\nContent-Type: %s\r\nContent-Length: %d\r\n\r\n%s",
				request.method, request.contentType, len(request.body), request.body)
			require.NoError(t, err)
			<-started
			require.NoError(t, conn.Close())
			require.True(t, <-canceled)
		})
	}
}

func TestSearchEndsWhenClientLeaves(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	i := newInstance(t, func(c *api.Config) {
		c.Search.Enable = true
		c.Source = labelSource{c.Source, func(context.Context) []string {
			leave()
			return []string{"instance"}
		}}
	})
	w := httptest.NewRecorder()
	i.handler.ServeHTTP(w, httptest.NewRequestWithContext(ctx, "GET", "/api/v1/search/label_names?search[]=inst", nil))
	require.ErrorIs(t, ctx.Err(), context.Canceled)
	require.NotContains(t, w.Body.String(), "instance")
}
