// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/rules"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// interval is the default evaluation interval in these tests.
const interval = 2 * time.Second

// ruleNode is a node with a Ruler.
type ruleNode struct {
	*testnode.Node
	t       *testing.T
	conf    string
	rules   string // Path of the rule file, which all nodes share.
	ruler   *rules.Ruler
	deposed atomic.Bool // Simulates a new leader that this node has not noticed yet.
}

func (n *ruleNode) ConfirmLeader(ctx context.Context) error {
	if n.deposed.Load() {
		return cluster.ErrNoLeader
	}
	return n.Node.Requests.ConfirmLeader(ctx)
}

func (n *ruleNode) WhileRuling(fn func(context.Context, rules.TermOptions)) {
	n.Leadership.WhileLeading(func(ctx context.Context, term uint64) { fn(ctx, rules.TermOptions{Number: term}) })
}

func (*ruleNode) MergePending() bool  { return false }
func (*ruleNode) MayHaveLeader() bool { return true }

// startRulers starts a three-node cluster that evaluates the given rules and sends alerts to am.
func startRulers(t *testing.T, rules string, am *receiver) []*ruleNode {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rules.yml")
	require.NoError(t, os.WriteFile(file, []byte(rules), 0o644))
	var nodes []*ruleNode
	for _, node := range testnode.StartCluster(t, cluster.Config{}) {
		n := &ruleNode{Node: node, t: t, rules: file}
		n.conf = fmt.Sprintf("global:\n  evaluation_interval: %s\n  external_labels: {sender: %s}\nrule_files: ['%s']\n"+
			"alerting: {alertmanagers: [{static_configs: [{targets: ['%s']}]}]}\n", interval, n.ID(), file, am.address())
		n.startRuler()
		nodes = append(nodes, n)
	}
	testnode.StopOnCleanup(t, nodes, func(ctx context.Context, n *ruleNode) {
		n.ruler.Stop(ctx)
		_ = n.Shutdown(ctx) // Fails because ctx is already canceled.
		require.NoError(t, n.FSM.Close())
	})
	return nodes
}

func (n *ruleNode) startRuler() {
	n.t.Helper()
	sd, err := discovery.CreateAndRegisterSDMetrics(n.Registry)
	require.NoError(n.t, err)
	parse := parser.NewParser(parser.Options{})
	n.ruler, err = rules.New(rules.Options{
		Cluster:         n,
		Appendable:      appender.New(appender.Options{FSM: n.FSM, Clock: testnode.Lone("n1"), Proposer: n.Node.Node.Requests, Registerer: n.Registry}),
		Peers:           rules.LonePeers(),
		LocalSource:     n.FSM,
		Pushes:          n.FSM,
		Gaps:            gaps.NewList(),
		Watcher:         n.FSM,
		State:           n.FSM,
		Source:          n.FSM,
		Engine:          promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, LookbackDelta: 5 * time.Minute, Parser: parse}),
		Parser:          parse,
		OutageTolerance: time.Hour, ForGracePeriod: 10 * time.Minute, ResendDelay: time.Second,
		QueueCapacity: 1000, MaxBatchSize: 100, Drain: true,
		SDMetrics: sd, Logger: n.Config.Logger, Registerer: n.Registry,
		Suspects: testnode.NewQuarantine(n.t), Scraper: rules.StalledScraper{},
	})
	require.NoError(n.t, err)
	n.apply()
}

func (n *ruleNode) apply() {
	n.t.Helper()
	require.NoError(n.t, n.tryApply())
}

func (n *ruleNode) tryApply() error {
	conf, err := config.Load(n.conf, promslog.NewNopLogger())
	require.NoError(n.t, err)
	return n.ruler.ApplyConfig(conf, &url.URL{Scheme: "http", Host: "deucalion"})
}

// transfer moves leadership away from n. It retries errors that a busy machine can cause, because
// Raft abandons a transfer after one election timeout. An abandoned transfer may still complete,
// and the nodes may also hold an election on their own.
func (n *ruleNode) transfer() {
	n.t.Helper()
	for end := time.Now().Add(30 * time.Second); ; {
		err := n.Failover.TransferLeadership(n.t.Context(), "")
		leader, ok := n.Roster.Leader()
		if ok && leader != n.ID() {
			return
		}
		busy := err == nil || errors.Is(err, cluster.ErrTransfer) || errors.Is(err, cluster.ErrNoLeader) ||
			strings.Contains(err.Error(), "no other voter is alive")
		require.True(n.t, busy && time.Now().Before(end), "cannot transfer leadership, the leader is %s: %v", leader, err)
		time.Sleep(50 * time.Millisecond)
	}
}

// metric returns the sum of one of n's counters or gauges over all label values.
func (n *ruleNode) metric(name string) float64 {
	n.t.Helper()
	return testnode.Sum(n.t, n.Registry, name)
}

// samples returns the timestamps and values of the matching series.
func (n *ruleNode) samples(matchers ...*labels.Matcher) (out []int64, values []float64) {
	n.t.Helper()
	q, err := n.FSM.Querier(0, 1<<60)
	require.NoError(n.t, err)
	defer q.Close()
	set := q.Select(n.t.Context(), true, nil, matchers...)
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != 0 {
			t, v := it.At()
			out, values = append(out, t), append(values, v)
		}
	}
	require.NoError(n.t, set.Err())
	return out, values
}

func equal(name, value string) *labels.Matcher {
	return labels.MustNewMatcher(labels.MatchEqual, name, value)
}

// evaluator waits until a node evaluates the rules, and returns it.
func evaluator(t *testing.T, nodes []*ruleNode) *ruleNode {
	t.Helper()
	var found *ruleNode
	require.Eventually(t, func() bool {
		for _, n := range nodes {
			if _, err := n.ruler.Evaluation(t.Context()); err == nil {
				found = n
				return true
			}
		}
		return false
	}, 30*time.Second, 10*time.Millisecond, "no node evaluates the rules")
	return found
}

// receiver is a fake Alertmanager that records the alerts it receives.
type receiver struct {
	server *httptest.Server
	gate   sync.RWMutex // Lock it to block requests.

	mu       sync.Mutex // Protects the fields below.
	requests int
	sent     []received
}

// received is one alert in one request.
type received struct {
	Labels map[string]string `json:"labels"`
}

func newReceiver(t *testing.T) *receiver {
	r := &receiver{}
	r.server = httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		var alerts []received
		if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
			t.Error(err)
		}
		r.gate.RLock()
		defer r.gate.RUnlock()
		if req.Context().Err() != nil { // The sender canceled the request.
			return
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.requests++
		r.sent = append(r.sent, alerts...)
	}))
	t.Cleanup(r.server.Close)
	return r
}

func (r *receiver) address() string { return strings.TrimPrefix(r.server.URL, "http://") }

// count returns the number of requests received.
func (r *receiver) count() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests
}

// alertsNamed returns the notifications for the named alert, in order of arrival.
func (r *receiver) alertsNamed(name string) (out []received) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, a := range r.sent {
		if a.Labels["alertname"] == name {
			out = append(out, a)
		}
	}
	return out
}

// alertmanagers returns the Alertmanagers of a node that evaluates the rules.
func (n *ruleNode) alertmanagers() []*url.URL {
	n.t.Helper()
	lists, err := n.ruler.Evaluation(n.t.Context())
	require.NoError(n.t, err)
	return lists.Alertmanagers()
}
