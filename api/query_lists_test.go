// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/querypb"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/api/web"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

// untilCanceled is a storage whose Select blocks until its context is done. With samples it then
// succeeds, as an optional remote-read endpoint does.
type (
	untilCanceled        struct{}
	samplesUntilCanceled struct{ storage.Querier }
	chunksUntilCanceled  struct{ storage.ChunkQuerier }
)

func (untilCanceled) Querier(_, _ int64) (storage.Querier, error) {
	return samplesUntilCanceled{storage.NoopQuerier()}, nil
}

func (untilCanceled) ChunkQuerier(_, _ int64) (storage.ChunkQuerier, error) {
	return chunksUntilCanceled{storage.NoopChunkedQuerier()}, nil
}

func (samplesUntilCanceled) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.SeriesSet {
	<-ctx.Done()
	return storage.EmptySeriesSet()
}

func (chunksUntilCanceled) Select(ctx context.Context, _ bool, _ *storage.SelectHints, _ ...*labels.Matcher) storage.ChunkSeriesSet {
	<-ctx.Done()
	return storage.ErrChunkSeriesSet(ctx.Err())
}

// awaitActive waits until the active queries have the given states, and returns them.
func (i *instance) awaitActive(t *testing.T, states string) []querystats.Active {
	t.Helper()
	var list struct{ Data []querystats.Active }
	require.Eventually(t, func() bool {
		list.Data = nil
		err := json.Unmarshal([]byte(i.get("/api/v1/status/active_queries").text), &list)
		var got []string
		for _, q := range list.Data {
			got = append(got, q.State)
		}
		return err == nil && fmt.Sprint(got) == states
	}, time.Minute, time.Millisecond)
	return list.Data
}

func TestCancelRunningAndWaitingQueries(t *testing.T) {
	var engine *query.Engine
	i := newInstance(t, func(c *api.Config) {
		c.Queries, c.Source, c.Exact, c.RemoteRead.Concurrency = querystats.New(c.Cluster.Node.ID()), untilCanceled{}, untilCanceled{}, 1
		tracker, err := query.NewTracker(t.TempDir(), 1, c.Logger)
		require.NoError(t, err)
		o := engineOptions(c.Parser)
		o.ActiveQueryTracker, o.Timeout = tracker, time.Hour
		recordRule := func(ctx context.Context, text string, read querystats.Read) (context.Context, *querystats.Query) {
			return c.Queries.Begin(ctx, querystats.Request{Subject: querystats.Subject{Kind: "rule", Query: text}}, read)
		}
		engine = query.New(o, query.Options{Budget: c.Budget, RecordRule: recordRule})
		c.Engine = engine
	})
	defer engine.Close()
	conn, _ := i.dial(t, false)
	overHTTP := func(path, body string) func() any {
		return func() any {
			a := i.do(http.MethodPost, "/api/v1/"+path, body, "Accept-Encoding", "gzip")
			return fmt.Sprint(a.code, a.header.Get("Content-Encoding"), a.text)
		}
	}
	streamed := []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS}
	const (
		cause     = "query was canceled by an administrator"
		httpError = `422{"status":"error","errorType":"canceled","error":"` + cause + `"}`
		grpcError = "rpc error: code = Canceled desc = " + cause
	)
	for _, c := range []struct {
		kind, second, want string
		send               func() any
	}{
		{"/api/v1/query", "waiting", httpError, overHTTP("query?query=slow", "")},
		{"/api/v1/query_range", "waiting", httpError, overHTTP("query_range?query=slow&start=1&end=9&step=1", "")},
		{"/api/v1/series", "running", httpError, overHTTP("series?match[]=slow", "")},
		{"/api/v1/read", "waiting", httpError, overHTTP("read", readRequest(t, 0, 1, nil, &prompb.LabelMatcher{Name: "a", Value: "slow"}))},
		{"/api/v1/read", "waiting", httpError, overHTTP("read", readRequest(t, 0, 1, streamed, &prompb.LabelMatcher{Name: "a", Value: "slow"}))},
		{"/thanos.Query/Query", "waiting", grpcError, func() any {
			return receiveResult(querypb.NewQueryClient(conn).Query(t.Context(), &querypb.QueryRequest{Query: "slow"})).err
		}},
		{"/thanos.Store/Series", "waiting", grpcError, func() any {
			in, err := storepb.NewStoreClient(conn).Series(t.Context(), &storepb.SeriesRequest{Matchers: []*storepb.LabelMatcher{{Name: "a", Value: "slow"}}})
			if err == nil {
				_, err = in.Recv()
			}
			return err
		}},
		{"rule", "waiting", cause, func() any {
			q, err := engine.NewInstantQuery(t.Context(), untilCanceled{}, nil, "slow", time.Unix(1, 0))
			if err != nil {
				return err
			}
			defer q.Close()
			return q.Exec(t.Context()).Err
		}},
	} {
		results := make(chan any, 2)
		var active []querystats.Active
		for _, states := range []string{"[running]", "[running " + c.second + "]"} {
			go func() { results <- c.send() }()
			active = i.awaitActive(t, states)
		}
		for _, q := range []querystats.Active{active[1], active[0]} {
			require.Equal(t, c.kind, q.Kind)
			require.Contains(t, q.Query, "slow")
			require.Equal(t, c.kind == "rule", q.Caller.RemoteAddr == "")
			require.Equal(t, http.StatusOK, i.do(http.MethodPost, "/api/v1/admin/queries/cancel?id="+q.ID, "").code)
			require.Equal(t, c.want, fmt.Sprint(<-results), c.kind)
		}
		i.awaitActive(t, "[]")
	}
}

func TestQueryListsNeedRolesOrAdminAPI(t *testing.T) {
	policy, err := web.ParsePolicy([]byte("anonymous: [admin]"))
	require.NoError(t, err)
	for want, access := range map[int]api.AccessOptions{
		http.StatusInternalServerError: {},
		http.StatusOK:                  {Policy: func() *web.Policy { return policy }},
	} {
		i := newInstance(t, func(c *api.Config) {
			c.Admin.Enable = false
			c.Access = access
		})
		for _, list := range []string{"active_queries", "top_queries"} {
			a := i.get("/api/v1/status/" + list)
			require.Equal(t, want, a.code, a.text)
		}
	}
}

func TestTopQueriesKeepTheirText(t *testing.T) {
	i := newInstance(t, func(c *api.Config) {
		c.Queries = querystats.New(c.Cluster.Node.ID())
		c.Cluster = clusterOf(fakePeers{c.Cluster.Node.(*node), map[string]http.HandlerFunc{"down": nil}})
	})
	texts := []string{"=1\n<b>\x1b", `up{a="http://h:1",b="x@y"}`, `up{a="http://h/?q=\"",b="\\"}`, `"__param_token":"`}
	for _, text := range texts {
		i.get("/api/v1/query_range?start=60&end=120&step=1s&query=" + url.QueryEscape(text))
	}
	i.get("/federate?match[]=up")
	i.get("/api/v1/label/job/values?match[]=up")
	var top struct {
		Data     querystats.Rankings
		Warnings []string
	}
	require.NoError(t, json.Unmarshal([]byte(i.get("/api/v1/status/top_queries?maxLifetime=1d").text), &top))
	want, got := []string{"/federate 0 up", "/api/v1/label/job/values 0 up"}, []string{}
	for _, text := range texts {
		want = append(want, "/api/v1/query_range 60 "+text)
	}
	for _, q := range top.Data.ByCount {
		got = append(got, fmt.Sprintf("%s %d %s", q.Kind, q.TimeRangeSeconds, q.Query))
	}
	require.ElementsMatch(t, want, got)
	require.Equal(t, []string{
		"missing the queries of node down: no route to host",
		"the rankings cover only the last hour",
	}, top.Warnings)

	for _, param := range []string{"topN=0", "topN=x", "maxLifetime=-1", "maxLifetime=NaN", "maxLifetime=soon"} {
		require.Equal(t, http.StatusBadRequest, i.get("/api/v1/status/top_queries?"+param).code, param)
	}
	for id, code := range map[string]int{"": 400, "7": 400, "solo-x": 400, "solo-1&id=solo-2": 400, "solo-1": 404, "unknown-1": 404, "down-1": 503} {
		require.Equal(t, code, i.do(http.MethodPost, "/api/v1/admin/queries/cancel?id="+id, "").code, id)
	}
}
