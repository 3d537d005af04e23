// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
)

func TestAdminIsOffByDefault(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Admin.Enable = false })
	for _, path := range []string{"delete_series?match[]=a", "clean_tombstones", "snapshot"} {
		a := i.do(http.MethodPost, "/api/v1/admin/tsdb/"+path, "")
		require.Equal(t, 500, a.code)
		require.JSONEq(t, `{"status":"error","errorType":"unavailable","error":"admin APIs disabled"}`, a.text)
	}
}

func TestDeleteSeries(t *testing.T) {
	for name, tc := range map[string]struct {
		params string
		form   bool
		method string
		left   string // remaining samples of a, b and c
	}{
		"one":                      {"match[]=a", false, "POST", "0 3 3"},
		"several, one delete":      {"match[]=a&match[]={__name__=\"b\"}", false, "POST", "0 0 3"},
		"without a label":          {"match[]={job=\"\"}&match[]={job=\"\",__name__=~\".*\"}", false, "POST", "3 3 3"},
		"all but one":              {"match[]={job!=\"x\"}", false, "POST", "0 0 0"},
		"all":                      {"match[]={__name__=~\".%2b\"}", false, "POST", "0 0 0"},
		"all of a class":           {"match[]={job=~\"[^x]*\"}", false, "POST", "0 0 0"},
		"in a form":                {"match[]=a&match[]=b", true, "POST", "0 0 3"},
		"in a form, by DELETE":     {"match[]=a&match[]=b", true, "DELETE", "0 0 3"},
		"range":                    {"match[]=a&start=%[1]d&end=%[1]d", false, "PUT", "2 3 3"},
		"times as RFC 3339":        {"match[]=a&start=1970-01-01T00:00:00Z&end=2999-01-01T00:00:00Z", false, "POST", "0 3 3"},
		"minimum and maximum time": {"match[]=a&start=-292273086-05-16T16:47:06Z&end=292277025-08-18T07:12:54.999999999Z", false, "POST", "0 3 3"},
	} {
		t.Run(name, func(t *testing.T) {
			i := newInstance(t, nil)
			var last int64
			for _, s := range []string{"a", "b", "c"} {
				last = i.write(t, s, 1, 2, 3)
			}
			params := tc.params
			if name == "range" {
				params = fmt.Sprintf(params, last-1)
			}
			const target = "/api/v1/admin/tsdb/delete_series"
			before, _ := i.FSM.Applied()
			var a response
			if tc.form {
				a = i.form(tc.method, target, params)
			} else {
				a = i.do(tc.method, target+"?"+params, "")
			}
			require.Equal(t, 204, a.code, a.text)
			after, _ := i.FSM.Applied()
			require.LessOrEqual(t, after, before+1, "a delete must be a single log entry")
			left := ""
			for _, s := range []string{"a", "b", "c"} {
				text := i.get("/api/v1/query?query=count_over_time(" + s + "[1h])").text
				n := 0
				for want := 1; want <= 3; want++ {
					if strings.Contains(text, fmt.Sprintf(`,"%d"]`, want)) {
						n = want
					}
				}
				left += fmt.Sprintf(" %d", n)
			}
			require.Equal(t, " "+tc.left, left)
		})
	}
}

// The response must warn about each node that may lack the snapshot.
func TestSnapshotWarnsOfDownNode(t *testing.T) {
	i := newInstance(t, nil)
	const target = "/api/v1/admin/tsdb/snapshot"
	require.NotContains(t, i.do(http.MethodPost, target, "").json(t), "warnings")
	i.Set(state{Away: []string{"n3"}})
	a := i.do(http.MethodPost, target, "")
	require.Equal(t, 200, a.code, a.text)
	require.Regexp(t, `^\d{8}T\d{6}Z-[0-9a-f]{16}$`, a.json(t)["data"].(map[string]any)["name"])
	require.Equal(t, []any{"node n3 is down, full or catching up, and may never create this snapshot"}, a.json(t)["warnings"])
}

// leavingClient cancels its request while the nodes are cleaning their blocks.
type leavingClient struct {
	*node
	leave context.CancelFunc
}

func (c leavingClient) AwaitAll(ctx context.Context, index uint64, task string) ([]string, error) {
	c.leave()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return c.node.AwaitAll(ctx, index, task)
}

func TestCleanupErasesAfterItsClientHasLeft(t *testing.T) {
	ctx, leave := context.WithCancel(t.Context())
	erased := false
	i := newInstance(t, func(c *api.Config) {
		c.Cluster = clusterOf(leavingClient{c.Cluster.Node.(*node), leave})
		c.Admin.Erase = func(ctx context.Context, _ uint64, _ []string) []error {
			erased = ctx.Err() == nil
			return nil
		}
	})
	i.handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodPost, "/api/v1/admin/tsdb/clean_tombstones", nil))
	require.True(t, erased)
}

func TestAdminErrors(t *testing.T) {
	i := newInstance(t, nil)
	noLeader := state{ProposeErr: cluster.ErrNoLeader}
	for name, tc := range map[string]struct {
		state state
		path  string
		code  int
		typ   string
		text  string
	}{
		"no match":           {state{}, "delete_series", 400, "bad_data", "no match[] parameter provided"},
		"bad match":          {state{}, "delete_series?match[]={", 400, "bad_data", `invalid parameter "match[]"`},
		"empty match":        {state{}, "delete_series?match[]={}", 400, "bad_data", "match[] must contain at least one non-empty matcher"},
		"all series":         {state{}, `delete_series?match[]=a&match[]={job=~".*",x=~"(?:)|^.%2b$"}`, 400, "bad_data", "match[] must contain at least one non-empty matcher"},
		"no label name":      {state{}, `delete_series?match[]={""=""}`, 400, "bad_data", "match[] must contain at least one non-empty matcher"},
		"end in ms":          {state{}, "delete_series?match[]=a&end=1700000000000", 400, "bad_data", "1.7e+12 is not a Unix time in seconds"},
		"start in ns":        {state{}, "delete_series?match[]=a&start=1700000000000000000", 400, "bad_data", "not a Unix time in seconds"},
		"start is NaN":       {state{}, "delete_series?match[]=a&start=NaN", 400, "bad_data", "NaN is not a Unix time in seconds"},
		"end is infinite":    {state{}, "delete_series?match[]=a&end=1e999", 400, "bad_data", "+Inf is not a Unix time in seconds"},
		"end before start":   {state{}, "delete_series?match[]=a&start=2&end=1", 400, "bad_data", "end timestamp must not be before start time"},
		"bad start":          {state{}, "delete_series?match[]=a&start=x", 400, "bad_data", `invalid parameter "start": invalid time value for 'start': cannot parse "x" to a valid timestamp`},
		"bad skip_head":      {state{}, "snapshot?skip_head=x", 400, "bad_data", `invalid parameter "skip_head"`},
		"bad encoding":       {state{}, "snapshot?chunk_encoding=xor2", 400, "bad_data", `invalid parameter "chunk_encoding": "xor2"; use "xor"`},
		"no leader":          {noLeader, "clean_tombstones", 503, "unavailable", "no leader"},
		"a node hangs":       {state{AwaitErr: fmt.Errorf("n2: %w", context.DeadlineExceeded)}, "clean_tombstones", 504, "timeout", "n2"},
		"a node fails":       {state{AwaitErr: errors.New("n3: disk full")}, "clean_tombstones", 500, "internal", "n3: disk full"},
		"delete unconfirmed": {state{AwaitErr: errors.New("n3")}, "delete_series?match[]=a", 500, "internal", ", but: n3"},
	} {
		t.Run(name, func(t *testing.T) {
			i.Set(tc.state)
			a := i.do(http.MethodPost, "/api/v1/admin/tsdb/"+tc.path, "")
			require.Equal(t, tc.code, a.code, a.text)
			require.Equal(t, tc.typ, a.json(t)["errorType"])
			require.Contains(t, a.json(t)["error"], tc.text)
		})
	}
}
