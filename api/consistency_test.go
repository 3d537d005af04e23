// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"math"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/readgate"
	"github.com/deucaliondb/deucalion/cluster"
)

func TestConsistency(t *testing.T) {
	stale := state{Staleness: 11 * time.Second}
	unknown := state{Staleness: math.MaxInt64}
	noLeader := state{Staleness: math.MaxInt64, ReadIndexErr: cluster.ErrNoLeader, NoLeader: true}
	const q = "/api/v1/query?query=a"
	instances := map[readgate.Level]*instance{
		"":             newInstance(t, nil),
		readgate.Local: newInstance(t, func(c *api.Config) { c.Reads.Level = readgate.Local }),
	}
	for name, tc := range map[string]struct {
		state  state
		level  readgate.Level
		target string
		header []string
		code   int
		text   string
	}{
		"default":                     {state{}, "", q, nil, 200, ""},
		"default, no leader":          {state{ReadIndexErr: cluster.ErrNoLeader}, "", q, nil, 503, "read index: no leader; use consistency=local"},
		"bounded, just fresh":         {state{Staleness: 10 * time.Second}, "", q + "&consistency=bounded", nil, 200, ""},
		"bounded, stale":              {stale, "", q + "&consistency=bounded", nil, 503, "state of this node is 11s behind the leader, more than 10s"},
		"bounded, unknown":            {unknown, "", q + "&consistency=bounded", nil, 503, "unknown time"},
		"local by parameter":          {noLeader, "", q + "&consistency=local", nil, 200, ""},
		"local by header":             {noLeader, "", q, []string{"X-Deucalion-Consistency", "local"}, 200, ""},
		"header before parameter":     {stale, "", q + "&consistency=bounded", []string{"X-Deucalion-Consistency", "local"}, 200, ""},
		"local by default":            {noLeader, readgate.Local, q, nil, 200, ""},
		"bounded against default":     {stale, readgate.Local, q + "&consistency=bounded", nil, 503, "behind the leader"},
		"linearizable":                {unknown, "", q + "&consistency=linearizable", nil, 200, ""},
		"linearizable, no leader":     {noLeader, "", q + "&consistency=linearizable", nil, 503, "read index: no leader"},
		"unknown level":               {state{}, "", q + "&consistency=strong", nil, 400, `unknown consistency level "strong"`},
		"unknown level in the header": {state{}, "", q, []string{"X-Deucalion-Consistency", "1"}, 400, "unknown consistency level"},
		"index reached":               {state{}, "", q, []string{"X-Deucalion-Min-Index", "1"}, 200, ""},
		"index not reached":           {state{}, "", q, []string{"X-Deucalion-Min-Index", "99"}, 503, "wait for index 99: this node is at index 1"},
		"index, also when local":      {noLeader, "", q + "&consistency=local", []string{"X-Deucalion-Min-Index", "99"}, 503, "wait for index 99"},
		"index garbage":               {state{}, "", q, []string{"X-Deucalion-Min-Index", "-1"}, 400, `invalid X-Deucalion-Min-Index "-1"`},
	} {
		t.Run(name, func(t *testing.T) {
			i := instances[tc.level]
			i.Set(state{})
			require.Equal(t, 200, i.get("/api/v1/query?query=1").code)
			i.Set(tc.state)
			a := i.get(tc.target, tc.header...)
			require.Equal(t, tc.code, a.code, a.text)
			require.Equal(t, "solo", a.header.Get("X-Deucalion-Node"))
			switch tc.code {
			case 200:
				require.Equal(t, "1", a.header.Get("X-Deucalion-Index"))
				return
			case 503:
				require.Equal(t, "1", a.header.Get("Retry-After"))
				require.Equal(t, "unavailable", a.json(t)["errorType"])
			case 400:
				require.Equal(t, "bad_data", a.json(t)["errorType"])
			}
			require.Contains(t, a.json(t)["error"], tc.text)
		})
	}
}

// Every route that reads stored data must enforce the consistency level, and no other route may.
func TestConsistencyAppliesToReadRoutes(t *testing.T) {
	i := newInstance(t, nil)
	require.Equal(t, 200, i.get("/-/ready").code)
	require.Equal(t, 200, i.get("/api/v1/query?query=1").code)
	i.Set(state{ReadIndexErr: cluster.ErrNoLeader})
	for _, target := range []string{
		"/api/v1/query?query=1", "/api/v1/query_range?query=1&start=1&end=2&step=1", "/api/v1/series?match[]=a", "/api/v1/labels",
		"/api/v1/label/job/values", "/api/v1/query_exemplars?query=a&start=1&end=2", "/api/v1/metadata", "/federate?match[]=a",
	} {
		require.Equal(t, 503, i.get(target).code, target)
		require.NotEqual(t, 503, i.get(target, "X-Deucalion-Consistency", "local").code, target)
	}
	for _, target := range []string{"/api/v1/query", "/api/v1/query_range", "/api/v1/series", "/api/v1/labels", "/api/v1/query_exemplars"} {
		require.Equal(t, 503, i.form(http.MethodPost, target, "query=1").code, target)
	}
	require.Equal(t, 503, i.do(http.MethodPost, "/api/v1/read", "").code)
	require.Equal(t, 400, i.do(http.MethodPost, "/api/v1/read?consistency=local", "").code)
	for _, target := range []string{
		"/api/v1/format_query?query=a", "/api/v1/parse_query?query=a", "/api/v1/status/buildinfo", "/api/v1/status/flags",
		"/api/v1/cluster", "/api/v1/targets", "/api/v1/rules", "/-/healthy", "/metrics",
	} {
		require.Equal(t, 200, i.get(target).code, target)
	}
	require.Equal(t, 204, i.do(http.MethodOptions, "/api/v1/query", "").code)
}

func TestConsistencyInAForm(t *testing.T) {
	i := newInstance(t, nil)
	require.Equal(t, 200, i.get("/api/v1/query?query=1").code)
	i.Set(state{Staleness: time.Hour, ReadIndexErr: cluster.ErrNoLeader})
	a := i.form(http.MethodPost, "/api/v1/query", "query=1%2B1&consistency=local")
	require.Equal(t, 200, a.code, a.text)
	require.Contains(t, a.text, `"2"`, "the inner handler must still see the form")
	require.Equal(t, 503, i.form(http.MethodPost, "/api/v1/query", "query=1%2B1&consistency=bounded").code)
	const multipart = "--x\r\nContent-Disposition: form-data; name=\"query\"\r\n\r\n1+1\r\n" +
		"--x\r\nContent-Disposition: form-data; name=\"consistency\"\r\n\r\nlocal\r\n--x--\r\n"
	a = i.do(http.MethodPost, "/api/v1/query", multipart, "Content-Type", "multipart/form-data; boundary=x")
	require.Equal(t, 200, a.code, a.text)
	require.Contains(t, a.text, `"2"`)
}

func TestReadYourWrites(t *testing.T) {
	i := newInstance(t, nil)
	i.write(t, "a", 1)
	index, _ := i.FSM.Applied()
	a := i.get("/api/v1/query?query=a", "X-Deucalion-Min-Index", strconv.FormatUint(index, 10), "Origin", "http://x")
	require.Equal(t, 200, a.code)
	require.Contains(t, a.text, `"1"`)
	require.Equal(t, strconv.FormatUint(index, 10), a.header.Get("X-Deucalion-Index"))
	require.Contains(t, a.header.Get("Access-Control-Expose-Headers"), "X-Deucalion-Index, X-Deucalion-Node")
	require.Contains(t, a.header.Get("Access-Control-Allow-Headers"), "X-Deucalion-Consistency")
}

// A read that waits for an index ends when the node finds that it cannot catch up.
func TestWaitingReadIsRefusedOnceFutile(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Reads.Timeout = time.Minute })
	defer time.AfterFunc(100*time.Millisecond, func() { i.Set(state{CatchUpErr: cluster.ErrDiskFull}) }).Stop()
	a := i.get("/api/v1/query?query=a", "X-Deucalion-Min-Index", "99")
	require.Equal(t, http.StatusServiceUnavailable, a.code)
	require.Contains(t, a.text, "wait for index 99: disk is full")
	require.NotEmpty(t, a.header.Get("Retry-After"), "the HTTP server closes the connection after this header")
}

// The fallback of a load balancer never yields a stale result without a warning.
func TestFallbackIsCurrentOrWarns(t *testing.T) {
	const query = "/api/v1/query?query=1"
	i := newInstance(t, nil)
	for name, fallback := range map[string][]string{
		"new request":     {"X-Deucalion-Fallback", "island", "X-Deucalion-Consistency", "local"},
		"retried request": {"X-Deucalion-Server", "fallback:node1"},
	} {
		t.Run(name, func(t *testing.T) {
			i.Set(state{ReadIndexErr: cluster.ErrNoLeader})
			require.Equal(t, http.StatusServiceUnavailable, i.get(query, fallback...).code, "a node with a quorum waits for the election")

			i.Set(state{ReadIndexErr: cluster.ErrNoLeader, NoQuorum: true})
			a := i.get(query, fallback...)
			require.Equal(t, http.StatusOK, a.code)
			require.Contains(t, a.text, "has no quorum, so this result may lack recent samples")
			require.Equal(t, http.StatusServiceUnavailable, i.get(query+"&consistency=linearizable", fallback...).code)
			require.Equal(t, http.StatusServiceUnavailable, i.get("/federate?match[]=m", fallback...).code)
			require.Equal(t, http.StatusServiceUnavailable, i.get(query, "X-Deucalion-Server", "node1").code)
		})
	}
}

func TestIslandWarnsOfExemplars(t *testing.T) {
	const notice = "This node has reached no majority."
	i := newInstance(t, func(c *api.Config) { c.Status.Island = func() string { return notice } })
	a := i.get("/api/v1/query_exemplars?query=a&consistency=local")
	require.Equal(t, http.StatusOK, a.code)
	require.Contains(t, a.text, notice)
}
