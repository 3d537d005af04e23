// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package overload_test

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/framework/cgroup"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// startMillicores is the quota until the CPU usage of Prometheus is known.
	startMillicores = 300
	// minMillicores keeps the quota well above the fixed cost of a node on a fast machine.
	minMillicores = 100
	// utilization is the share of its quota that Prometheus needs when it is not disturbed.
	utilization = 0.6

	// disturbanceTime is longer than the default of --cluster.island-after.
	disturbanceTime = 20 * time.Second
	// recoveryTime is how long after a disturbance the cluster must be healthy again.
	recoveryTime = 30 * time.Second
	// stockRecoveryTime is the same for Prometheus, which only shows that the load can be served.
	stockRecoveryTime = 2 * time.Minute
)

func TestMain(m *testing.M) { harness.Main(m) }

// world is a cluster and a Prometheus under the same load and the same quota per server.
type world struct {
	nodes          *local.Cluster
	cluster, stock *side
	millicores     int // The quota between disturbances.
}

// TestOverload applies one disturbance after the other to the same servers.
func TestOverload(t *testing.T) {
	g, err := cgroup.WithCPU(startMillicores)
	if err != nil {
		t.Skipf("cannot create a cgroup with a CPU quota, which needs root or a delegated cpu controller: %v", err)
	}
	require.NoError(t, g.Remove())
	w := newWorld(t)
	if !t.Run("cold start", w.coldStart) {
		return
	}
	w.calibrate(t)
	// A cluster that has not recovered would fail the remaining steps too.
	_ = t.Run("query burst", w.queryBurst) && t.Run("CPU dip", w.cpuDip) && t.Run("pause of two nodes", w.pause)
}

func newWorld(t *testing.T) *world {
	bin := harness.BuildStock(t)
	w := &world{millicores: startMillicores}
	var flags []string
	w.stock, flags = newSide(t, "Prometheus")
	config, err := os.ReadFile(w.stock.configFile)
	require.NoError(t, err)
	stock := harness.PrepareStock(t, local.StockOptions{Bin: bin, Dir: filepath.Dir(w.stock.configFile), Config: string(config), Flags: flags})
	w.stock.start(t, startMillicores, stock.Server)
	w.cluster, flags = newSide(t, "the cluster")
	w.nodes = harness.Prepare(t, local.ClusterOptions{Flags: append(flags, "--config.file="+w.cluster.configFile)})
	w.cluster.start(t, startMillicores, w.nodes.Nodes...)

	targets := fake.NewTargets(seriesPerTarget)
	t.Cleanup(targets.Close)
	for _, s := range w.sides() {
		for _, server := range s.servers {
			harness.WaitReady(t, server)
		}
	}
	for _, s := range w.sides() {
		s.configure(t, targets.ScrapeConfig("app", targetCount))
	}
	return w
}

func (w *world) sides() []*side { return []*side{w.cluster, w.stock} }

func (w *world) setQuota(t *testing.T, millicores int) {
	for _, s := range w.sides() {
		for _, g := range s.groups {
			require.NoError(t, g.SetCPU(millicores))
		}
	}
}

// awaitRecovery checks that both sides become healthy after a disturbance that has just ended.
func (w *world) awaitRecovery(t *testing.T) {
	t.Helper()
	end := time.Now()
	var all sync.WaitGroup
	for s, limit := range map[*side]time.Duration{w.cluster: recoveryTime, w.stock: stockRecoveryTime} {
		all.Go(func() {
			since, err := s.awaitHealthy(t.Context(), end.Add(limit))
			if assert.NoError(t, err, "%s is not healthy after %s at %d millicores", s.name, limit, w.millicores) {
				t.Logf("%s is healthy after %.0f s, and has done all its work after %.0f s", s.name, since.Sub(end).Seconds(), time.Since(end).Seconds())
			}
		})
	}
	all.Wait()
	if !t.Failed() {
		harness.Leader(t, w.nodes)
	}
}

// coldStart lets the servers discover all targets at once.
func (w *world) coldStart(t *testing.T) {
	harness.Leader(t, w.nodes)
	term := harness.Term(t, w.nodes)
	for _, s := range w.sides() {
		for _, server := range s.servers {
			require.NoError(t, server.Reload())
		}
	}
	w.awaitRecovery(t)
	require.Equal(t, term, harness.Term(t, w.nodes), "new targets have caused an election")
}

// calibrate sets the quota from the CPU usage of Prometheus.
func (w *world) calibrate(t *testing.T) {
	const period = 2 * interval
	before, err := bench.ReadUsage(w.stock.servers[0].PID())
	require.NoError(t, err)
	time.Sleep(period)
	after, err := bench.ReadUsage(w.stock.servers[0].PID())
	require.NoError(t, err)
	used := 1000 * (after.CPU - before.CPU).Seconds() / period.Seconds()
	w.millicores = max(minMillicores, int(used/utilization))
	t.Logf("Prometheus uses %.0f millicores; the quota is %d", used, w.millicores)
	w.setQuota(t, w.millicores)
}

// queryBurst saturates all servers with the panels of a dashboard. Busy nodes must not be taken for
// dead, and must keep sending alerts.
func (w *world) queryBurst(t *testing.T) {
	const panels = 20
	term, begin := harness.Term(t, w.nodes), time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), disturbanceTime)
	defer cancel()
	var all sync.WaitGroup
	all.Go(func() {
		served, failed, first := w.stock.runPanels(ctx, panels)
		t.Logf("Prometheus has served %d panels, and failed %d (first error: %v)", served, failed, first)
	})
	served, failed, first := w.cluster.runPanels(ctx, panels)
	all.Wait()
	t.Logf("the cluster has served %d panels, and failed %d", served, failed)
	assert.Positive(t, served, "panels that the cluster has served")
	assert.Zero(t, failed, "panels that the cluster has failed, the first with: %v", first)
	w.awaitRecovery(t)
	assert.Equal(t, term, harness.Term(t, w.nodes), "the queries have caused an election")
	gap, stockGap := w.cluster.alerts.LongestGap(watchdog, begin, time.Now()), w.stock.alerts.LongestGap(watchdog, begin, time.Now())
	t.Logf("longest time without an alert: %.0f s, and %.0f s for Prometheus", gap.Seconds(), stockGap.Seconds())
	assert.LessOrEqual(t, gap, stockGap+2*interval, "longest time without an alert")
}

// cpuDip lowers the quota far below the load, as a noisy neighbor or exhausted CPU credits do.
func (w *world) cpuDip(t *testing.T) {
	w.setQuota(t, w.millicores/6)
	time.Sleep(disturbanceTime)
	w.setQuota(t, w.millicores)
	w.awaitRecovery(t)
}

// pause freezes the leader, a follower and Prometheus until the third node alerts as an island. Its
// alerts must not pause when the quorum returns.
func (w *world) pause(t *testing.T) {
	leader := harness.Leader(t, w.nodes)
	followers := w.nodes.Followers(leader)
	paused := []*local.Server{leader, followers[0], w.stock.servers[0]}
	for _, s := range paused {
		require.NoError(t, s.Pause())
	}
	time.Sleep(disturbanceTime)
	late := time.Now().Add(-interval)
	harness.Await(t, time.Minute, "an alert from the remaining node", func(context.Context) error {
		return w.cluster.alerts.CheckReceived(watchdog, late)
	})
	require.EqualValues(t, 1, harness.Metrics(t, followers[1]).Sum("deucalion_island"), "the remaining node must be an island")
	resumed := time.Now()
	for _, s := range paused {
		require.NoError(t, s.Resume())
	}
	w.awaitRecovery(t)
	gap := w.cluster.alerts.LongestGap(watchdog, resumed, time.Now())
	t.Logf("longest time without an alert after the pause: %.0f s", gap.Seconds())
	assert.LessOrEqual(t, gap, 4*interval, "longest time without an alert after the pause")
}
