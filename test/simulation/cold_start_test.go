// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	largeTargets, seriesPerTarget = 45, 600
	// seriesCost is the CPU time of a new series on a starved node. All targets then take five intervals.
	seriesCost = 5 * scrapeInterval / (largeTargets * seriesPerTarget)
	// longestWait exceeds the time for the two scrapes with a turn on each node.
	longestWait = 8 * seriesPerTarget * seriesCost
)

// The nodes are so slow that the first scrapes take several intervals, and one follower is slower still. It
// falls behind, but keeps its targets.
func TestColdStartWithLittleCPU(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		defer w.serveLargeTargets()()
		var slow atomic.Pointer[machine]
		w.editOptions = func(p *process, o *server.Config) { chargeForNewSeries(p, o, &slow) }
		require.NoError(w, os.WriteFile(w.rulePath(), []byte("groups: [{name: g, rules: [{record: beat, expr: vector(1)}]}]"), 0o644))
		w.config = fmt.Sprintf("global: {scrape_interval: 15s, evaluation_interval: 15s}\nrule_files: [%s]\n", w.rulePath())
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(time.Second) // Until all nodes know which of them scrape.
		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		slowest, leader := s.followers[0], s.leader
		slow.Store(slowest)
		w.config += largeTargetsConfig()
		for _, m := range w.machines {
			// A SIGHUP does not wait. Targets would move if one node got the job later than the others.
			p := m.running.Load()
			p.writeFiles()
			p.server.Reload()
		}
		begin, term, waiting := time.Now(), w.machines[0].node().Roster.CurrentTerm(), 0.0
		var warnings []string
		for up := 0; up < largeTargets; time.Sleep(time.Second) {
			require.Less(w, time.Since(begin), 10*scrapeInterval, "%d targets are up", up)
			for _, m := range w.machines {
				require.True(w, m.node().Ready() == nil || m == slowest, "%s is not ready", m.id)
			}
			start := time.Now()
			require.NoError(w, []*machine{leader, s.followers[1]}[up%2].appendSmall())
			require.Less(w, time.Since(start), longestWait, "the wait of a write")
			warnings = append(warnings, w.machines[0].running.Load().scrapes.ListWarnings(w.Context(), []string{"n1", "n2", "n3"}, nil, time.Now(), "", false)...)
			waiting, up = max(waiting, w.sum("deucalion_scrape_waiting_targets")), leader.count(`up{job="large"} == 1`)
		}
		require.Greater(w, waiting, float64(largeTargets/3))
		require.Contains(w, strings.Join(warnings, "\n"), "targets is waiting for its turn")
		require.Equal(w, term, w.machines[0].node().Roster.CurrentTerm())
		for _, metric := range []string{
			"deucalion_scrape_shard_moves_total", "deucalion_scrape_queue_dropped_total", "prometheus_rule_group_iterations_missed_total",
		} {
			require.Zero(w, w.sum(metric), metric)
		}
		require.Zero(w, leader.count(`min_over_time(up[5m]) == 0 or max_over_time(scrape_duration_seconds[5m]) > 1`))
		require.Equal(w, 1, leader.count(`count_over_time(up{job="small"}[1m]) == 4`), "the small target has waited")
		time.Sleep(2 * scrapeInterval)
		require.Zero(w, w.sum("deucalion_scrape_waiting_targets"))
	})
}

// Followers without CPU time would do no better than a slow leader. One that stays stuck is replaced.
func TestOverloadKeepsTheLeader(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		var stuck atomic.Pointer[machine]
		w.editOptions = func(p *process, o *server.Config) {
			o.Cluster.Node.QuotaExhausted = func() bool { return true }
			o.Cluster.Node.Hooks.AfterApply = func() {
				for stuck.Load() == p.m {
					time.Sleep(100 * time.Millisecond)
				}
			}
		}
		w.config = "global: {scrape_interval: 15s}"
		w.startCluster()
		defer w.stopAll()
		defer stuck.Store(nil)
		w.awaitHealthy()
		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		time.Sleep(time.Minute)
		follower := s.followers[0]
		term := follower.node().Roster.CurrentTerm()
		for _, c := range []struct {
			stall    time.Duration
			replaced bool
		}{{12 * time.Second, false}, {80 * time.Second, true}} {
			stuck.Store(s.leader)
			written := make(chan error)
			go func() { written <- follower.appendSmall() }()
			time.Sleep(c.stall)
			require.Equal(w, c.replaced, follower.node().Roster.CurrentTerm() > term, "after %s", c.stall)
			require.Positive(w, w.sum("deucalion_cluster_elections_postponed_total"))
			stuck.Store(nil)
			err := <-written
			require.True(w, err == nil || c.replaced, "%v", err)
			w.awaitHealthy()
			time.Sleep(time.Minute)
		}
	})
}

// A node that needs longer for its log than the wait for island mode has not lost its quorum.
func TestSlowReplayIsNoOutage(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		var replaying atomic.Bool
		w.editOptions = func(_ *process, o *server.Config) {
			o.Cluster.Node.Hooks.AfterApply = func() {
				if replaying.CompareAndSwap(true, false) {
					time.Sleep(time.Minute)
				}
			}
		}
		w.config = "global: {scrape_interval: 15s}"
		w.startNodes(1)
		defer w.stopAll()
		time.Sleep(time.Minute)
		m := w.machines[0]
		require.NoError(w, m.appendSmall())
		m.kill(false)
		replaying.Store(true)
		m.start()
		for start := time.Now(); time.Since(start) < 70*time.Second; time.Sleep(100 * time.Millisecond) {
			require.Zero(w, m.running.Load().metric("deucalion_island"))
		}
		require.NoError(w, m.node().Ready())
	})
}

// chargeForNewSeries makes applying an entry take time, because computing takes no simulated time.
func chargeForNewSeries(p *process, o *server.Config, slow *atomic.Pointer[machine]) {
	var charged int64
	o.Storage.Options.FreezeSamples = 0
	o.Cluster.Node.Hooks.AfterApply = func() {
		if p.m.running.Load() == p {
			series, cost := p.fsm.SeriesCount(), seriesCost
			if p.m == slow.Load() {
				cost += cost / 3
			}
			time.Sleep(time.Duration(series-charged) * cost)
			charged = series
		}
	}
}

func (w *world) serveLargeTargets() (stop func()) {
	var body strings.Builder
	for n := range seriesPerTarget {
		fmt.Fprintf(&body, "large{n=\"%d\"} 1\n#%s\n", n, strings.Repeat(" ", 400*cpu.Count())) // Two responses fill a node's turns.
	}
	l, err := w.net.Host("outside", targetIP).Listen(targetIP + ":8000")
	require.NoError(w, err)
	s := &http.Server{Handler: http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		out.Header().Set("Content-Type", "text/plain; version=0.0.4")
		if r.URL.Path != "/metrics" {
			fmt.Fprint(out, body.String())
		}
		fmt.Fprintln(out, "small 1")
	})}
	go func() { _ = s.Serve(l) }() // Serve returns ErrServerClosed.
	return func() { _ = s.Close() }
}

func largeTargetsConfig() string {
	var groups []string
	for n := range largeTargets {
		groups = append(groups, fmt.Sprintf("{targets: ['%s:8000'], labels: {__metrics_path__: /%d, instance: t%[2]d}}", targetIP, n))
	}
	return fmt.Sprintf("scrape_configs:\n- {job_name: large, static_configs: [%s]}\n- {job_name: small, static_configs: [{targets: ['%s:8000']}]}\n",
		strings.Join(groups, ", "), targetIP)
}

func (m *machine) appendSmall() error {
	return m.use(func(p *process) error {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		b := p.fsm.NewBatch()
		defer b.Release()
		b.Series(labels.FromStrings("__name__", "pushed"))
		b.Add(storage.Sample{T: time.Now().UnixMilli(), V: 1})
		_, err := b.Commit(ctx, p.cluster.Requests)
		return err
	})
}

// count returns the number of series in the result of a query.
func (m *machine) count(expr string) (n int) {
	w := m.w
	bounded := http.Header{"X-Deucalion-Consistency": {"bounded"}}
	series, err := readCall{w.Context(), m.running.Load(), bounded}.query(expr)
	require.NoError(w, err)
	return len(series)
}
