// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/health"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

// fakeCluster is the view of a node that is called "self". A nil Shipper is an unreachable node.
type fakeCluster struct {
	t      *testing.T
	others map[string]*Shipper
}

func (fakeCluster) ID() string                                 { return "self" }
func (c fakeCluster) Voters() []string                         { return c.Servers() }
func (fakeCluster) Servers() []string                          { return []string{"self", "a", "b"} }
func (fakeCluster) PublishAttribute(string, func() any)        {}
func (fakeCluster) AddHealthCheck(health.Reason, health.Check) {}
func (fakeCluster) HandlePeers(string, http.Handler)           {}

func (c fakeCluster) Reports() map[string]peers.Report {
	reports := map[string]peers.Report{}
	for id, s := range c.others {
		if s != nil {
			b, _ := json.Marshal(s.ownEndpoints())
			reports[id] = peers.Report{Told: map[string]json.RawMessage{endpointsAttribute.Name(): b}}
		}
	}
	return reports
}

func (c fakeCluster) AskPeer(ctx context.Context, id, method, uri string, header http.Header, body io.Reader) (*http.Response, error) {
	if strings.Contains(fmt.Sprint(uri, header), "secret") {
		c.t.Errorf("a secret was sent to node %s: %s %v", id, uri, header)
	}
	r, w := httptest.NewRequestWithContext(ctx, method, uri, body), httptest.NewRecorder()
	r.Header = header
	c.others[id].serveRelay(w, r)
	if strings.Contains(w.Body.String(), "secret") {
		c.t.Errorf("node %s responded with a secret: %s", id, w.Body)
	}
	return w.Result(), nil
}

// follower returns a Shipper with the given remote_write sections that never leads.
func follower(t *testing.T, sections string) *Shipper {
	t.Helper()
	s := &Shipper{changed: make(chan struct{})}
	require.NoError(t, s.ApplyConfig(loadConfig(t, "remote_write: ["+sections+"]")))
	return s
}

// Each node has its own secrets in the URL, in a header and in a token, and only one has the right
// ones.
func TestRelayUsesCredentialsOfPeer(t *testing.T) {
	for _, message := range []string{"prometheus.WriteRequest", "io.prometheus.write.v2.Request"} {
		t.Run(message, func(t *testing.T) {
			to := newSink(t)
			var revoked atomic.Bool
			gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				got := r.URL.RawQuery + " " + r.Header.Get("X-Key") + " " + r.Header.Get("Authorization")
				if got != "key=secret-b secret-b Bearer secret-b" || revoked.Load() {
					http.Error(w, "unknown: "+got, http.StatusUnauthorized)
					return
				}
				to.ServeHTTP(w, r)
			}))
			defer gateway.Close()
			section := func(node string) string {
				return fmt.Sprintf(`{url: "%s/?key=%s", headers: {X-Key: %[2]s}, authorization: {credentials: %[2]s}, protobuf_message: %s,
  queue_config: {batch_send_deadline: 50ms}}`, gateway.URL, "secret-"+node, message)
			}
			c := fakeCluster{t, map[string]*Shipper{"a": follower(t, section("a")), "b": follower(t, section("b"))}}
			s := newSoloIn(t, c, loadConfig(t, "remote_write: ["+section("self")+"]"))
			s.awaitPositions(1)
			var want []string
			for i := range 20 {
				want = append(want, s.add("m", int64(1000+i), 1))
			}
			to.await(t, want...)
			require.Zero(t, to.duplicates())

			revoked.Store(true)
			s.add("m", 2000, 1)
			require.Eventually(t, func() bool { return s.metric("deucalion_remote_storage_dropped_samples_total") > 0 }, testnode.Timeout, 10*time.Millisecond)
			require.Equal(t, 1.0, s.metric("deucalion_remote_storage_dropped_samples_total"), "only the sample that no node could send")
			require.Positive(t, s.metric("deucalion_remote_storage_relayed_requests_total"))
		})
	}
}

// The queue cannot distinguish a relayed response from a direct one.
func TestRelayedResponses(t *testing.T) {
	var status atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", "7")
		if r.Header.Get("Retry-Attempt") == "3" && r.Header.Get(remote.RemoteWriteVersionHeader) == "2.0.0" {
			remote.WriteResponseStats{Samples: 1, Histograms: 2, Exemplars: 3}.SetHeaders(w)
		}
		w.WriteHeader(int(status.Load()))
	}))
	defer server.Close()
	section := fmt.Sprintf("{url: %q, protobuf_message: io.prometheus.write.v2.Request, queue_config: {retry_on_http_429: true}}", server.URL)
	peer := follower(t, section)
	routes := endpointRoutes{follower(t, section).endpoints[0], fakeCluster{t, map[string]*Shipper{"a": peer}}}
	for _, code := range []int64{204, 400, 401, 429, 503} {
		status.Store(code)
		want := routes.send(t.Context(), direct, []byte("x"), 3)
		require.Equal(t, 1, want.stats.Samples)
		require.Equal(t, want, routes.send(t.Context(), "a", []byte("x"), 3))
	}

	fails := func(route string, want outcome) {
		t.Helper()
		res := routes.send(t.Context(), route, []byte("x"), 0)
		require.Equal(t, want, res.outcome)
		require.True(t, errors.As(res.err, &remote.RecoverableError{}))
	}
	fails("b", unavailable)
	require.True(t, peer.relayBudget.acquire("other", maxRelayBytes))
	fails("a", busy)
	peer.relayBudget.release("other", maxRelayBytes)
	server.Close()
	fails("a", transient)
	for range maxRelayRequests {
		require.True(t, peer.relayBudget.acquire(routes.endpoint.id, 1))
	}
	fails("a", busy)
}

func TestEndpointsAreNotConfusedAcrossTenants(t *testing.T) {
	const x, y = "{url: 'http://store/', headers: {X-Scope-OrgID: x}}", "{url: 'http://store/', headers: {X-Scope-OrgID: y}}"
	both, swapped, one := follower(t, x+","+y).endpoints, follower(t, y+","+x).endpoints, follower(t, y).endpoints
	require.NotEqual(t, both[0].id, both[1].id)
	require.Equal(t, both[0].id, swapped[1].id)
	require.NotEqual(t, both[0].id, one[0].id)
}

func TestNodeThatLacksEndpoint(t *testing.T) {
	const store, moved = "{url: 'http://store/'}", "{url: 'http://moved/'}"
	has, lacks := follower(t, store), follower(t, "")
	positions := map[string]uint64{has.endpoints[0].key: 1}
	for name, tc := range map[string]struct {
		own     string
		failing bool
		a, b    *Shipper
		forgets bool
		health  health.State
	}{
		"the majority has it":     {"", false, has, has, false, health.Degraded},
		"a voter is unreachable":  {"", false, has, nil, false, health.Healthy},
		"the majority removed it": {"", false, has, lacks, true, health.Healthy},
		"rolling change of URL":   {moved, false, has, has, false, health.Healthy},
		"wrong URL":               {moved, true, has, has, false, health.Degraded},
	} {
		t.Run(name, func(t *testing.T) {
			s := follower(t, tc.own)
			s.opts.Cluster = fakeCluster{t, map[string]*Shipper{"a": tc.a, "b": tc.b}}
			for _, e := range s.endpoints {
				r := newRouter(nil, slog.New(slog.DiscardHandler), prometheus.NewCounter(prometheus.CounterOpts{}))
				defer r.close()
				r.failing = tc.failing
				s.routers.Store(e.key, r)
			}
			require.Equal(t, tc.health, s.checkEndpoints().State)
			s.routers.Clear()
			require.Equal(t, tc.health, s.checkEndpoints().State, "after the loss of the leadership")
			synctest.Test(t, func(t *testing.T) {
				term := &shipTerm{Shipper: s, orphans: map[string]time.Time{}}
				require.Empty(t, term.expiredPositions(positions))
				time.Sleep(orphanRetention)
				require.Equal(t, tc.forgets, len(term.expiredPositions(positions)) == 1)
			})
		})
	}
}

func TestWriteRelabelingDiffers(t *testing.T) {
	const plain, drops = "{url: 'http://store/', bearer_token: a}", "{url: 'http://store/', write_relabel_configs: [{action: drop}]}"
	s, others := follower(t, drops), map[string]*Shipper{"a": follower(t, plain)}
	s.opts.Cluster = fakeCluster{t, others}
	require.Empty(t, s.checkEndpoints().Detail, "there is no majority")

	others["b"] = follower(t, "{url: 'http://store/', bearer_token: b}")
	require.Contains(t, s.checkEndpoints().Detail, "write_relabel_configs")
	term, running := &shipTerm{Shipper: s}, &feed{endpoint: others["a"].endpoints[0]}
	require.True(t, term.awaitsMajority(s.endpoints[0], running), "a reloaded leader keeps its feed")

	others["b"] = nil
	require.Contains(t, s.checkEndpoints().Detail, "write_relabel_configs", "a failed voter still counts")

	others["b"] = follower(t, drops)
	require.Equal(t, health.Healthy, s.checkEndpoints().State)
	require.False(t, term.awaitsMajority(s.endpoints[0], running))
}

func TestPositionSurvivesSecretInURL(t *testing.T) {
	s, peer := follower(t, "{url: 'http://store/?key=1'}"), follower(t, "{url: 'http://store/?key=2'}")
	s.opts.Cluster = fakeCluster{t, map[string]*Shipper{"a": peer}}
	index, known := s.takeCensus().resumeIndex(s.endpoints[0], map[string]uint64{peer.endpoints[0].key: 7, "name:other": 9})
	require.True(t, known)
	require.EqualValues(t, 7, index)
}
