// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// The phases of a restart of a mock node, as times since the request.
const (
	stoppedAfter = 2 * time.Second
	runningAfter = 7 * time.Second
	readyAfter   = 27 * time.Second
)

// mockNode is a node whose state follows from the time since its last restart.
type mockNode struct {
	id                 string
	version, installed string // It runs version, and installed after a restart.
	nonvoter           bool
	disk               string        // With a value, the node never becomes ready.
	dead, dies         bool          // It is down now, or stays down after a restart.
	warmUp             time.Duration // How long targets wait once it is ready.
	// How much longer its start and its catch-up take, and the age from which they make no progress.
	loading, fetching, stallsAt time.Duration

	restarts    int
	requestedAt time.Time
}

func (n *mockNode) age() time.Duration { return time.Since(n.requestedAt) }
func (n *mockNode) stopping() bool     { return n.age() < stoppedAfter }
func (n *mockNode) ready() bool {
	return !n.down() && n.age() >= readyAfter+n.loading+n.fetching && n.disk == ""
}

func (n *mockNode) down() bool {
	return n.dead || !n.stopping() && (n.age() < runningAfter+n.loading || n.dies && n.restarts > 0)
}

func (n *mockNode) work(step string) progress.Status {
	return progress.Status{Step: step, Ticks: uint64(min(n.age(), cmp.Or(n.stallsAt, n.age())) / time.Second)}
}

func (n *mockNode) running() string {
	if n.restarts > 0 && !n.stopping() {
		return n.installed
	}
	return n.version
}

func (n *mockNode) run() string {
	if n.stopping() {
		return fmt.Sprint(n.id, "/", n.restarts-1)
	}
	return fmt.Sprint(n.id, "/", n.restarts)
}

// mockCluster is the HTTP transport to its nodes, and to a load balancer with the host name "lb".
type mockCluster struct {
	t *testing.T

	mu            sync.Mutex
	nodes         []*mockNode
	leader        string
	turn          int
	order         []string // The restarted nodes.
	loseResponses bool     // Those to requests for a restart.
	forbidden     bool
	totalTimeout  bool
	onRestart     func()
}

func newCluster(t *testing.T, size int) *mockCluster {
	c := &mockCluster{t: t, leader: "n1", onRestart: func() {}}
	for i := range size {
		c.nodes = append(c.nodes, &mockNode{id: fmt.Sprint("n", i+1), version: "0.8.0", installed: "0.9.0"})
	}
	return c
}

func (c *mockCluster) client(hosts ...string) *Client {
	var addresses []*client.Server
	for _, host := range hosts {
		at := &url.URL{Scheme: "https", Host: host + ":9090"}
		addresses = append(addresses, &client.Server{URL: at, Client: &http.Client{Transport: c}})
	}
	return NewClient(addresses)
}

// roll runs the command with the given hosts in --url, and returns its output.
func (c *mockCluster) roll(hosts ...string) (string, error) {
	var out strings.Builder
	err := RestartAll(c.t.Context(), c.client(hosts...), Limit{Time: 10 * time.Minute, Total: c.totalTimeout}, &out)
	return out.String(), err
}

func (c *mockCluster) node(id string) *mockNode {
	return c.nodes[slices.IndexFunc(c.nodes, func(n *mockNode) bool { return n.id == id })]
}

func (c *mockCluster) members() (all []member) {
	for _, n := range c.nodes {
		m := maintenance.RestartMember{ID: n.id, Role: "follower", Voter: !n.nonvoter, Restarting: n.age() < runningAfter+10*time.Second}
		if n.down() {
			m.Role, m.Restarting = "unreachable", n.age() < 2*time.Minute
			all = append(all, member{RestartMember: m})
			continue
		}
		if n.id == c.leader {
			m.Role = "leader"
		}
		m.Version, m.Disk = n.running(), n.disk
		state := &protocol.RestartState{Run: n.run(), Announced: n.stopping(), Stopping: n.stopping()}
		if !n.ready() {
			state.NotReady, m.Lag = "catching up", 10_000
		} else if n.age() < readyAfter+n.warmUp {
			m.Waiting = 5
		}
		m.State = state
		reported := member{RestartMember: m}
		if n.restarts > 0 && !n.stopping() && !n.ready() && n.fetching > 0 {
			reported.CatchUp.Step = n.work("Downloading")
		}
		all = append(all, reported)
	}
	return all
}

// restart fails the test if an earlier restart is not complete.
func (c *mockCluster) restart(n *mockNode) {
	for _, other := range c.nodes {
		needed := readyAfter + other.warmUp + settleTime
		if other.disk != "" {
			needed = runningAfter + settleTime
		}
		if other.age() < needed {
			c.t.Errorf("%s restarts only %s after %s", n.id, other.age(), other.id)
		}
	}
	n.restarts, n.requestedAt = n.restarts+1, time.Now()
	c.order = append(c.order, n.id)
	c.onRestart()
}

// balance returns the next ready node, or else the next running one.
func (c *mockCluster) balance() *mockNode {
	anyReady := slices.ContainsFunc(c.nodes, (*mockNode).ready)
	for {
		c.turn++
		n := c.nodes[c.turn%len(c.nodes)]
		if n.ready() || !anyReady && !n.down() {
			return n
		}
	}
}

func (c *mockCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var n *mockNode
	if r.URL.Hostname() == "lb" {
		n = c.balance()
	} else {
		n = c.node(r.URL.Hostname())
	}
	if n.down() && n.loading > 0 {
		w := httptest.NewRecorder()
		work, _ := json.Marshal(n.work("Opening blocks"))
		w.Header().Set("X-Deucalion-Starting", string(work))
		w.WriteHeader(http.StatusServiceUnavailable)
		resp := w.Result()
		resp.Request = r
		return resp, nil
	}
	if n.down() {
		return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	}
	w := httptest.NewRecorder()
	w.Header().Set("X-Deucalion-Node", n.id)
	c.serve(w, r)
	if r.Method == http.MethodPost && c.loseResponses {
		return nil, &net.OpError{Op: "read", Err: errors.New("connection reset")}
	}
	resp := w.Result()
	resp.Request = r
	return resp, nil
}

func (c *mockCluster) serve(w http.ResponseWriter, r *http.Request) {
	respond := func(data any) { _ = json.NewEncoder(w).Encode(map[string]any{"data": data}) }
	switch path := r.URL.Path; {
	case r.Method == http.MethodPost && c.forbidden:
		http.Error(w, "permission denied", http.StatusForbidden)
	case strings.HasSuffix(path, "api/v1/cluster"):
		respond(status{Leader: c.leader, ClusterID: "c", Members: c.members()})
	case strings.HasSuffix(path, "/restart_node"):
		target := c.node(r.FormValue("id"))
		if target.stopping() || target.run() != r.FormValue("run") {
			return
		}
		var all []maintenance.RestartMember
		for _, m := range c.members() {
			all = append(all, m.RestartMember)
		}
		if err := maintenance.CheckRestart(target.id, all); err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		c.restart(target)
	default:
		http.NotFound(w, r)
	}
}
