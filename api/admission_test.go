// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"fmt"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// newLimitedInstance returns an instance with the given memory limit and 200 series. Reads get an
// eighth of a limit this low.
func newLimitedInstance(t *testing.T, limit int64) *instance {
	i := newInstance(t, func(c *api.Config) {
		c.Budget = newBudget(t, prometheus.NewRegistry(), limit)
		c.Engine = query.New(engineOptions(c.Parser), query.Options{Budget: c.Budget})
		c.Source = c.Budget.Charge(c.Source, readbudget.SeriesAPIFootprint)
	})
	var all []prompb.TimeSeries
	for n := range 200 {
		all = append(all, floats(time.Now(), 1, "__name__", "m", "n", fmt.Sprint(n)))
	}
	i.store(t, all...)
	return i
}

// A read that cannot fit in memory must get a 4xx status, so that load balancers do not retry it on
// the next node.
func TestOversizedReadsAreRejected(t *testing.T) {
	i := newLimitedInstance(t, 72<<10)
	now := time.Now().Unix()
	const reason = "query needs at least "
	for _, target := range []string{
		"/api/v1/query?query=m", "/api/v1/query?query=sum(m)", "/api/v1/query?query=m[1m]", "/api/v1/query?query=m/m",
		fmt.Sprintf("/api/v1/query_range?query=m&start=%d&end=%d&step=1", now-60, now+1),
		"/api/v1/series?match[]=m", "/api/v1/label/n/values", "/federate?match[]=m",
	} {
		a := i.get(target)
		require.Equal(t, http.StatusUnprocessableEntity, a.code, "%s: %s", target, a.text)
		require.Contains(t, a.text, reason, target)
	}
	everything := &prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: ".+"}
	a := i.do(http.MethodPost, "/api/v1/read", readRequest(t, now-60, now+1, nil, everything))
	require.Equal(t, http.StatusUnprocessableEntity, a.code, a.text)
	require.Contains(t, a.text, reason)
	a = i.do(http.MethodPost, "/api/v1/read", readRequest(t, now-60, now+1, []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS}, everything))
	require.Equal(t, http.StatusOK, a.code, "streamed reads must not be limited")

	conn, _ := i.dial(t, false)
	store := storepb.NewStoreClient(conn)
	in, err := store.Series(t.Context(), &storepb.SeriesRequest{MaxTime: math.MaxInt64})
	require.NoError(t, err)
	_, err = in.Recv()
	require.Equal(t, codes.ResourceExhausted, status.Code(err), err)
	_, err = store.LabelValues(t.Context(), &storepb.LabelValuesRequest{End: math.MaxInt64, Label: "n"})
	require.Equal(t, codes.ResourceExhausted, status.Code(err), err)

	require.Equal(t, http.StatusOK, i.get(`/api/v1/query?query=m{n="7"}`).code, "small queries must still succeed")
	for _, target := range []string{"/api/v1/labels", "/api/v1/label/n/values?limit=5"} {
		require.Equal(t, http.StatusOK, i.get(target).code, "%s needs memory only for its result", target)
	}
	values, err := store.LabelValues(t.Context(), &storepb.LabelValuesRequest{End: math.MaxInt64, Label: "n", Limit: 3})
	require.NoError(t, err)
	require.Equal(t, []string{"0", "1", "10"}, values.GetValues())
}

// Queries that each fit in memory must all succeed, by waiting for each other.
func TestReadsQueueForMemory(t *testing.T) {
	i := newLimitedInstance(t, 6<<20)
	codes := make(chan int)
	for n := range 50 {
		go func() { codes <- i.get(fmt.Sprintf("/api/v1/query?query=m/m%%2B%d", n)).code }()
	}
	for range 50 {
		require.Equal(t, http.StatusOK, <-codes)
	}
}
