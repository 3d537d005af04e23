// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// clockTargets is large enough that hash-based sharding assigns targets to every node,
	// whichever ports the test gets.
	clockTargets = 40
	// clockHold is the minimum time for which a clock stays skewed.
	clockHold    = 8 * time.Second
	clockTimeout = time.Minute
)

// clockSuite is a cluster on the loopback interface with adjustable clocks. It scrapes its targets
// and evaluates its rules every second.
type clockSuite struct {
	*testing.T
	cluster     *local.Cluster
	clocks      map[string]string // clock file by node name
	began       time.Time
	alertEndsAt *atomic.Int64 // EndsAt of the last alert that the Alertmanager received, in Unix seconds
}

func newClockSuite(t *testing.T) *clockSuite {
	bin := harness.Build(t, framework.FaultServer)
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		fmt.Fprintln(w, "answer 42")
	}))
	t.Cleanup(target.Close)
	alertEndsAt := &atomic.Int64{}
	manager := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var alerts []struct{ EndsAt time.Time }
		if json.NewDecoder(r.Body).Decode(&alerts) == nil && len(alerts) > 0 {
			alertEndsAt.Store(alerts[0].EndsAt.Unix())
		}
	}))
	t.Cleanup(manager.Close)
	dir := t.TempDir()
	var yaml strings.Builder
	fmt.Fprintf(&yaml, "global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}\nrule_files: [%q]\nscrape_configs:\n",
		filepath.Join(dir, "rules.yml"))
	for i := range clockTargets {
		fmt.Fprintf(&yaml, "- {job_name: j%d, metrics_path: /%d, static_configs: [{targets: [%q]}]}\n", i, i, target.Listener.Addr())
	}
	fmt.Fprintf(&yaml, "alerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}\n", manager.Listener.Addr())
	rules := "groups: [{name: g, rules: [{record: 'recorded', expr: 'vector(1)'}, {alert: Always, expr: 'vector(1)'}]}]\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(yaml.String()), 0o644))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(rules), 0o644))
	s := &clockSuite{T: t, clocks: map[string]string{}, began: time.Now(), alertEndsAt: alertEndsAt, cluster: harness.Prepare(t, local.ClusterOptions{
		Bin: bin, Flags: []string{"--config.file=" + filepath.Join(dir, "prometheus.yml"), "--scrape.shard=spread", "--rules.alert.resend-delay=1s"},
	})}
	for _, n := range s.cluster.Nodes {
		file := filepath.Join(dir, n.Name+".clock")
		s.clocks[n.Name] = file
		require.NoError(t, framework.SetClock(file, 0))
		require.NoError(t, n.Start(framework.ClockEnv+"="+file))
	}
	s.awaitSteadyState(time.Now())
	return s
}

// awaitSteadyState waits until every node is ready and owns some targets, and until all targets
// have been scraped and the rule has been evaluated after since.
func (s *clockSuite) awaitSteadyState(since time.Time) {
	s.Helper()
	for _, n := range s.cluster.Nodes {
		harness.WaitReady(s.T, n)
		harness.Await(s.T, clockTimeout, n.Name+" to scrape", func(ctx context.Context) error {
			if n, err := s.targets(ctx, n); err != nil || n == 0 {
				return fmt.Errorf("%v targets: %w", n, err)
			}
			return s.checkFresh(ctx, n, since, 0)
		})
	}
}

// targets returns the number of targets that n scrapes.
func (s *clockSuite) targets(ctx context.Context, n *local.Server) (float64, error) {
	cl := n.Client()
	defer cl.Close()
	m, err := cl.Metrics(ctx)
	if err != nil {
		return -1, err
	}
	return m.Sum("deucalion_scrape_targets"), nil
}

// checkFresh returns an error unless n has a successful scrape of every target and a rule result
// after since. ahead is the offset of n's clock.
func (s *clockSuite) checkFresh(ctx context.Context, n *local.Server, since time.Time, ahead time.Duration) error {
	cl := n.Client()
	defer cl.Close()
	after := client.Seconds(since.UnixMilli())
	for expr, want := range map[string]int{`up == 1 and timestamp(up) > ` + after: clockTargets, `timestamp(recorded) > ` + after: 1} {
		r, err := cl.Query(ctx, expr, time.Now().Add(ahead).UnixMilli())
		if err != nil {
			return err
		}
		if len(r.Series) != want {
			return fmt.Errorf("got %d series, want %d, for %s", len(r.Series), want, expr)
		}
	}
	return nil
}

// clockWriter repeatedly writes a sample with the current time through one node.
type clockWriter struct {
	mu           sync.Mutex // protects the fields below
	lastAccepted time.Time  // timestamp of the last accepted sample
	bad          []string   // responses that a sender should never get
}

func (w *clockWriter) write(ctx context.Context, n *local.Server, series string) {
	cl := n.Client()
	defer cl.Close()
	for ctx.Err() == nil {
		at := time.Now()
		body, err := client.Encode([]prompb.TimeSeries{{
			Labels: client.Labels("__name__", "written", "s", series), Samples: []prompb.Sample{{Timestamp: at.UnixMilli(), Value: 1}},
		}})
		if err == nil {
			var resp *client.Response
			if resp, err = cl.WriteBody(ctx, body); err == nil {
				w.record(at, resp)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func (w *clockWriter) record(at time.Time, resp *client.Response) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case resp.Status/100 == 2:
		w.lastAccepted = at
	case resp.Status != http.StatusServiceUnavailable && len(w.bad) < 3:
		w.bad = append(w.bad, fmt.Sprintf("%d: %s", resp.Status, resp.Body))
	}
}

// rejections returns the first few responses that were neither 2xx nor 503.
func (w *clockWriter) rejections() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.bad)
}

func (w *clockWriter) acceptedAfter(t time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.lastAccepted.After(t) {
		return fmt.Errorf("no sample accepted since %s: %q", t, w.bad)
	}
	return nil
}

// TestClock skews the clock of one node. No sample with a correct timestamp may be rejected, no
// sample may be stored with a wrong timestamp, and the other nodes must take over the node's work.
func TestClock(t *testing.T) {
	s := newClockSuite(t)
	for i, c := range []struct {
		by     time.Duration
		leader bool
	}{{2 * time.Hour, false}, {-2 * time.Hour, true}, {-2 * time.Hour, false}, {5 * time.Minute, true}, {2 * time.Hour, true}} {
		if testing.Short() && i > 1 {
			break
		}
		leader := harness.Leader(t, s.cluster)
		victim, role := leader, "leader"
		if !c.leader {
			victim, role = s.cluster.Followers(leader)[0], "follower"
		}
		if !t.Run(fmt.Sprintf("%s by %s", role, c.by), func(t *testing.T) {
			(&clockSuite{t, s.cluster, s.clocks, s.began, s.alertEndsAt}).skewAndRestore(victim, c.by, fmt.Sprint(i))
		}) {
			return
		}
	}
}

// TestClocksTogether makes all clocks jump together, as when a hypervisor's time is corrected.
// Scrapes, rules and alerts must immediately continue on the new time.
func TestClocksTogether(t *testing.T) {
	s := newClockSuite(t)
	for _, ahead := range []time.Duration{2 * time.Hour, 0, -5 * time.Minute, 0} {
		set := time.Now()
		for _, file := range s.clocks {
			require.NoError(t, framework.SetClock(file, ahead))
		}
		for _, n := range s.cluster.Nodes {
			harness.Await(t, clockTimeout, fmt.Sprintf("new scrapes and rule results, clocks ahead by %s", ahead), func(ctx context.Context) error {
				return s.checkFresh(ctx, n, set.Add(ahead+time.Second), ahead)
			})
		}
		harness.Await(t, clockTimeout, fmt.Sprintf("the alert, clocks ahead by %s", ahead), func(context.Context) error {
			if left := time.Until(time.Unix(s.alertEndsAt.Load(), 0).Add(-ahead)); left < 0 || left > 10*time.Minute {
				return fmt.Errorf("alert expires in %s", left)
			}
			return nil
		})
		require.Less(t, time.Since(set), 30*time.Second)
	}
}

// skewAndRestore skews the victim's clock and then corrects it, while samples are written through
// all nodes.
func (s *clockSuite) skewAndRestore(victim *local.Server, by time.Duration, series string) {
	ctx, cancel := context.WithCancel(s.Context())
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	writers := map[string]*clockWriter{}
	for _, n := range s.cluster.Nodes {
		w := &clockWriter{}
		writers[n.Name] = w
		running.Go(func() { w.write(ctx, n, n.Name+"-"+series) })
	}
	awaitAccepted := func(since time.Time, except *local.Server) {
		s.Helper()
		for _, n := range s.cluster.Nodes {
			if n != except {
				harness.Await(s.T, clockTimeout, n.Name+" to accept samples", func(context.Context) error { return writers[n.Name].acceptedAfter(since) })
			}
		}
	}
	awaitAccepted(time.Now(), nil)

	jumped := time.Now()
	require.NoError(s, framework.SetClock(s.clocks[victim.Name], by))
	time.Sleep(time.Until(jumped.Add(clockHold)))
	requireNoRejections := func() {
		s.Helper()
		for _, n := range s.cluster.Nodes {
			require.Empty(s, writers[n.Name].rejections(), "writes rejected by %s", n.Name)
		}
	}
	requireNoRejections()
	s.awaitStepDown(victim)
	since := time.Now()
	awaitAccepted(since, victim)
	for _, n := range s.cluster.Followers(victim) {
		harness.Await(s.T, clockTimeout, "the other nodes to scrape and evaluate rules", func(ctx context.Context) error {
			return s.checkFresh(ctx, n, since, 0)
		})
	}

	since = time.Now()
	require.NoError(s, framework.SetClock(s.clocks[victim.Name], 0))
	awaitAccepted(since, nil)
	s.awaitSteadyState(since)
	cancel()
	running.Wait()
	requireNoRejections()
	for _, n := range s.cluster.Nodes {
		cl := n.Client()
		all := &prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: ".+"}
		past, err := cl.Read(s.Context(), 0, s.began.Add(-30*time.Second).UnixMilli(), all)
		require.NoError(s, err)
		require.Empty(s, past, "%s has samples from before the test started", n.Name)
		future, err := cl.Read(s.Context(), time.Now().Add(30*time.Second).UnixMilli(), 1<<50, all)
		require.NoError(s, err)
		require.Empty(s, future, "%s has samples from the future", n.Name)
		cl.Close()
	}
}

// awaitStepDown waits until n reports that its clock is wrong, is not the leader, and scrapes no
// targets.
func (s *clockSuite) awaitStepDown(n *local.Server) {
	s.Helper()
	cl := n.Client()
	defer cl.Close()
	harness.Await(s.T, clockTimeout, n.Name+" to step down", func(ctx context.Context) error {
		resp, err := cl.Do(ctx, http.MethodGet, "/-/ready", nil, nil)
		if err != nil {
			return err
		}
		if resp.Status != http.StatusServiceUnavailable || !strings.Contains(string(resp.Body), "the clock of this node is wrong") {
			return fmt.Errorf("%d: %s", resp.Status, resp.Body)
		}
		if t, err := s.targets(ctx, n); err != nil || t > 0 {
			return fmt.Errorf("scrapes %v targets: %w", t, err)
		}
		if leader, err := s.cluster.Leader(ctx); err != nil || leader == n {
			return errors.Join(err, errors.New("node may still be the leader"))
		}
		return nil
	})
}
