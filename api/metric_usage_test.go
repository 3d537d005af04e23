// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"encoding/json"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/querypb"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/query"
	"github.com/deucaliondb/deucalion/query/usage"
)

const usagePath = "/api/v1/status/metric_names_stats"

// usageCluster serves a tracker that is never run.
type usageCluster struct {
	*node
	kv.Writer
}

func (usageCluster) IsLeader() bool { return true }

// newUsageInstance also returns a function that lists the metrics used since its previous call.
func newUsageInstance(t *testing.T) (i *queryInstance, used func() string) {
	var clock atomic.Int64
	clock.Store(1e9)
	i = newQueryInstance(t, func(c *api.Config) {
		c.Parser = parser.NewParser(parser.Options{EnableExperimentalFunctions: true})
		n := usageCluster{node: c.Cluster.Node.(*node)}
		c.Usage = usage.New(usage.Options{
			Requests: n, Roster: n, State: c.FSM, Now: func() time.Time { return time.Unix(clock.Load(), 0) },
		})
	})
	for _, name := range []string{"a", "ab", "build_info", "target_info"} {
		i.write(t, name, 1)
	}
	return i, func() string {
		var body struct{ Data usage.Report }
		require.NoError(t, json.Unmarshal([]byte(i.do("GET", usagePath, "").text), &body))
		require.Len(t, body.Data.Records, 4)
		var names []string
		for _, m := range body.Data.Records {
			if m.LastUse != nil && *m.LastUse == clock.Load() {
				names = append(names, m.Name)
			}
		}
		clock.Add(1)
		slices.Sort(names)
		return strings.Join(names, " ")
	}
}

const allUsed = "a ab build_info target_info"

func TestUsageOfHTTPReads(t *testing.T) {
	i, used := newUsageInstance(t)
	const qry, series = "/api/v1/query?query=", "/api/v1/series?match[]="
	for _, c := range []struct{ path, text, want string }{
		{qry, `a{code="500"} > 0`, "a"},
		{qry, `quantile(scalar(ab @ 1), max_over_time(rate(a[1m])[5m:]))`, "a ab"},
		{qry, `{__name__=~"a|build_info"}`, "a build_info"},
		{qry, `{__name__=~"a.*", code="500"}`, "a ab"},
		{qry, `{job="j"}`, allUsed},
		{qry, `{job="j", __name__!~"a.*"}`, "build_info target_info"},
		{qry, `{__name__=~".+", job="other"}`, ""},
		{qry, `topk(10, count by (__name__) ({__name__=~".+"}))`, ""},
		{qry, `count({job="j"} @ 1)`, ""},
		{qry, `count({job="j"} > 0)`, allUsed},
		{qry, `avg(a{__ignore_usage__="", })`, ""},
		{series, `a{__ignore_usage__=""}`, ""},
		{qry, `info(a)`, "a target_info"},
		{qry, `info(a, {job="j"})`, "a target_info"},
		{qry, `info(a, {__name__="build_info"})`, "a build_info"},
		{qry, `info(a, {__name__!="target_info"})`, "a build_info"},
		{"/federate?match[]=", `ab`, "ab"},
		{"/federate?match[]=", `{dc="x"}`, allUsed},
		{series, `a`, "a"},
		{series, `{job="j"}`, ""},
		{series, `{__name__!=""}`, ""},
		{"/api/v1/labels?match[]=", `ab`, "ab"},
		{"/api/v1/label/job/values?match[]=", `{__name__=~"a.*"}`, "a ab"},
		{"/api/v1/label/__name__/values?match[]=", `{__name__=~".*a.*"}`, ""},
		{"/api/v1/query_exemplars?query=", `rate(a[1m])`, "a"},
		{"/api/v1/query_exemplars?query=", `{__name__=~".+"}`, ""}, // A backup.
		{"/api/v1/status/tsdb?match[]=", `a`, ""},
		{"/api/v1/format_query?query=", `a`, ""},
		{usagePath + "/drop_rules?metric[]=", `a`, ""},
	} {
		resp := i.do("GET", c.path+url.QueryEscape(c.text), "")
		require.Equal(t, http.StatusOK, resp.code, resp.text)
		require.Equal(t, c.want, used(), c.path+c.text)
	}
	for header, value := range map[string]string{"X-Dashboard-Uid": "d", "FromAlert": "true"} {
		i.get(qry+url.QueryEscape(`avg(a{__ignore_usage__=""}) / count({job="j"})`), header, value)
		require.Equal(t, "a", used(), header)
	}
	for range 3 {
		i.do("GET", "/api/v1/query_range?query=sum(a)&start=0&end=6000&step=60", "")
		require.Equal(t, "a", used())
	}
	require.Equal(t, query.Cached, i.method.Load())
}

func TestUsageOfThanosReads(t *testing.T) {
	i, used := newUsageInstance(t)
	ctx := callContext(t)
	require.NoError(t, receiveResult(i.client.Query(ctx, &querypb.QueryRequest{Query: `{dc="x"}`, TimeSeconds: i.now.Unix()})).err)
	require.Equal(t, allUsed, used())

	require.NoError(t, receiveResult(i.client.Query(ctx, &querypb.QueryRequest{Query: `count by (dc) ({dc="x"})`, TimeSeconds: i.now.Unix()})).err)
	require.Empty(t, used())

	conn, _ := i.dial(t, false)
	store := storepb.NewStoreClient(conn)
	for want, labelsOnly := range map[string]bool{allUsed: false, "": true} {
		in, err := store.Series(ctx, &storepb.SeriesRequest{
			MaxTime: math.MaxInt64, SkipChunks: labelsOnly, Matchers: []*storepb.LabelMatcher{{Name: "dc", Value: "x"}},
		})
		require.NoError(t, err)
		_, err = in.Recv()
		require.NoError(t, err)
		require.Equal(t, want, used())
	}
	_, err := store.LabelValues(ctx, &storepb.LabelValuesRequest{Label: "job", Matchers: []*storepb.LabelMatcher{{Name: "__name__", Value: "a"}}})
	require.NoError(t, err)
	require.Equal(t, "a", used())
}

func TestUsageRejectsWrongInput(t *testing.T) {
	i, _ := newUsageInstance(t)
	for params, want := range map[string]string{
		"?limit=-1": `"limit"`, "?limit=x": `"limit"`, "?le=3": "only 0", "?unused_for=30": "such as 30d", "?match_pattern=(": "missing closing )",
		"/drop_rules": "at least one", "/drop_rules?metric[]=": "not a valid", "/drop_rules?metric[]=%ff": "not a valid",
	} {
		resp := i.do("GET", usagePath+params, "")
		require.Equal(t, http.StatusBadRequest, resp.code, params)
		require.Contains(t, resp.json(t)["error"], want)
	}
}
