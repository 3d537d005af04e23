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
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/query/scheduler"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	largeTargets, seriesPerTarget = 45, 600
	// seriesCost is the CPU time of a new series on a starved node. All targets then take five intervals.
	seriesCost = 5 * scrapeInterval / (largeTargets * seriesPerTarget)
	// longestWait exceeds the time for the two scrapes with a turn on each node.
	longestWait = 8 * seriesPerTarget * seriesCost
)

// The nodes are so slow that the first scrapes take several intervals, and one is slower still.
func TestColdStartWithLittleCPU(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		defer w.serveLargeTargets()()
		w.editOptions = chargeForNewSeries
		require.NoError(w, os.WriteFile(w.rulePath(), []byte("groups: [{name: g, rules: [{record: beat, expr: vector(1)}]}]"), 0o644))
		w.config = fmt.Sprintf("global: {scrape_interval: 15s, evaluation_interval: 15s}\nrule_files: [%s]\n", w.rulePath())
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		w.config += largeTargetsConfig()
		for _, m := range w.machines {
			m.running.Load().scrapes.Guard() // As in package server. Only guarded scrapes take turns.
			require.NoError(w, m.running.Load().loadConfig())
		}
		begin, term, waiting := time.Now(), w.machines[0].node().CurrentTerm(), 0.0
		var warnings []string
		for up := 0; up < largeTargets; time.Sleep(time.Second) {
			require.Less(w, time.Since(begin), 10*scrapeInterval, "%d targets are up", up)
			for _, m := range w.machines {
				require.NoError(w, m.node().Ready(), m.id)
			}
			start := time.Now()
			require.NoError(w, w.machines[up%len(w.machines)].appendSmall())
			require.Less(w, time.Since(start), longestWait, "the wait of a write")
			warnings = append(warnings, w.machines[0].running.Load().scrapes.ListWarnings(w.Context(), []string{"n1", "n2", "n3"}, time.Now(), "", false)...)
			waiting, up = max(waiting, w.sum("deucalion_scrape_waiting_targets")), w.count(`up{job="large"} == 1`)
		}
		require.Greater(w, waiting, float64(largeTargets/3))
		require.Contains(w, strings.Join(warnings, "\n"), "targets is waiting for its turn")
		require.Equal(w, term, w.machines[0].node().CurrentTerm())
		for _, metric := range []string{
			"deucalion_scrape_shard_moves_total", "deucalion_scrape_queue_dropped_total", "prometheus_rule_group_iterations_missed_total",
		} {
			require.Zero(w, w.sum(metric), metric)
		}
		require.Zero(w, w.count(`min_over_time(up[5m]) == 0 or max_over_time(scrape_duration_seconds[5m]) > 1`))
		require.Equal(w, 1, w.count(`count_over_time(up{job="small"}[1m]) == 4`), "the small target has waited")
		time.Sleep(2 * scrapeInterval)
		require.Zero(w, w.sum("deucalion_scrape_waiting_targets"))
	})
}

// chargeForNewSeries makes applying an entry take time, because computing takes no simulated time.
func chargeForNewSeries(p *process, o *nodeOptions) {
	cost, charged := seriesCost, int64(0)
	if p.m == p.m.w.machines[2] {
		cost += cost / 10
	}
	o.storage.FreezeSamples = 0
	o.replication.Cluster.Hooks.AfterApply = func() {
		if p.m.running.Load() == p {
			series := p.fsm.SeriesCount()
			time.Sleep(time.Duration(series-charged) * cost)
			charged = series
		}
	}
}

func (w *world) serveLargeTargets() (stop func()) {
	var body strings.Builder
	for n := range seriesPerTarget {
		fmt.Fprintf(&body, "large{n=\"%d\"} 1\n#%s\n", n, strings.Repeat(" ", 400*scheduler.CPUs())) // Two responses fill a node's turns.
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
		_, err := b.Commit(ctx, p.cluster)
		return err
	})
}

// count returns the number of series in the result of a query.
func (w *world) count(expr string) (n int) {
	bounded := http.Header{"X-Deucalion-Consistency": {"bounded"}}
	series, err := readCall{w.Context(), w.machines[0].running.Load(), bounded}.query(expr)
	require.NoError(w, err)
	return len(series)
}
