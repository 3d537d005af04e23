// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

const skippedEntries = "deucalion_remote_storage_skipped_entries_total"

// withBacklogGap calls play while the endpoint is down, and one follower has a new disk, and so lacks
// the start of the backlog. The holders are the other nodes, with the leader first.
func withBacklogGap(t *testing.T, play func(r *forwardRun, replaced *machine, holders []*machine)) {
	c := forwardCase{series: 20, queue: smallBatches, latency: 10 * time.Millisecond, maxLag: 5 * time.Second, settle: 30 * time.Second}
	runForwarding(t, c, func(r *forwardRun) {
		s := &injection{w: r.world, rng: r.rng(0, 0)}
		s.findLeader()
		replaced, leader := s.followers[0], s.leader.running.Load().cluster
		causeSnapshots := func() {
			for range 510 { // Exceeds SnapshotEntries and its jitter.
				_, err := leader.Requests.Propose(r.Context(), entry.EncodeNoop())
				require.NoError(r, err)
			}
			time.Sleep(15 * time.Second)
		}
		for range 3 {
			causeSnapshots()
		}
		r.down.Store(true)
		time.Sleep(40 * time.Second)
		causeSnapshots()
		replaced.kill(false)
		require.NoError(r, os.RemoveAll(replaced.dir))
		replaced.start()
		r.awaitHealthy()
		time.Sleep(15 * time.Second)
		require.Positive(r, replaced.running.Load().metric("deucalion_raft_snapshot_installs_total"))
		require.Empty(r, degradedReasons(replaced), "an operator has nothing to fix")
		play(r, replaced, []*machine{s.leader, s.followers[1]})
	})
}

func (r *forwardRun) transferTo(m *machine) {
	r.Helper()
	require.NoError(r, m.running.Load().cluster.Failover.TransferLeadership(r.Context(), m.id))
}

func TestLeaderWithoutBacklogHandsOver(t *testing.T) {
	withBacklogGap(t, func(r *forwardRun, replaced *machine, holders []*machine) {
		node := replaced.running.Load().cluster
		term := node.Roster.CurrentTerm()
		require.NoError(r, node.Failover.TransferLeadership(r.Context(), ""))
		require.Equal(r, holders[1], r.leader(), "a successor with the backlog is preferred")

		r.transferTo(replaced)
		r.down.Store(false)
		r.requireCurrent("the handover")
		require.Equal(r, term+3, node.Roster.CurrentTerm())
		require.Zero(r, r.sum(skippedEntries))

		r.transferTo(replaced)
		r.requireCurrent("the backlog")
		require.Equal(r, replaced, r.leader())
	})
}

// The only other running voter has a new disk too.
func TestBacklogWaitsForRestartingVoter(t *testing.T) {
	for _, returns := range []bool{true, false} {
		t.Run(fmt.Sprint("returns=", returns), func(t *testing.T) {
			withBacklogGap(t, func(r *forwardRun, replaced *machine, holders []*machine) {
				holders[1].kill(false)
				require.NoError(r, os.RemoveAll(holders[1].dir))
				holders[1].start()
				r.awaitHealthy()
				time.Sleep(15 * time.Second)
				holders[0].kill(false)
				r.down.Store(false)
				time.Sleep(time.Minute)
				require.Zero(r, r.sum(skippedEntries))
				if returns {
					holders[0].start()
					r.requireCurrent("the restart")
					require.Zero(r, r.sum(skippedEntries))
					return
				}
				node := replaced.running.Load().cluster
				term := node.Roster.CurrentTerm()
				time.Sleep(2 * time.Minute)
				require.Positive(r, r.sum(skippedEntries))
				require.Less(r, r.queueMetric("deucalion_remote_storage_delay_seconds"), 30.0)
				require.Equal(r, term, node.Roster.CurrentTerm())
			})
		})
	}
}

// The follower's scrapes wait in its queue until the leader has handed over.
func TestBrokenLinkCostsNoLocalScrape(t *testing.T) {
	const interval = 2 * time.Second
	inWorld(t, 1, 1, func(w *world) {
		l, err := w.net.Host("exporter", "127.0.0.1").Listen("127.0.0.1:9100")
		require.NoError(w, err)
		exporter := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "disk_free 1") })}
		go func() { _ = exporter.Serve(l) }() // Serve returns ErrServerClosed.
		defer exporter.Close()
		w.config = "global: {external_labels: {cluster: sim}}"
		w.editConfig = func(_ *machine, c *config.Config) {
			text := fmt.Sprintf("scrape_configs: [{job_name: node, scrape_interval: %s, static_configs: [{targets: ['127.0.0.1:9100']}]}]", interval)
			local, err := config.Load(text, slog.New(slog.DiscardHandler))
			require.NoError(w, err)
			c.ScrapeConfigs = local.ScrapeConfigs
		}
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(time.Minute)

		s := &injection{w: w, rng: w.rng(0, 0)}
		start := time.Now()
		for _, reset := range []bool{false, true} {
			s.findLeader()
			w.net.Cut(reset, both(s.leader, s.followers[0])...)
			time.Sleep(time.Minute)
			w.net.Cut(false)
			time.Sleep(time.Minute)
		}
		end := time.Now()
		stored := w.compareNodes()
		for _, m := range w.machines {
			last := start
			for _, x := range stored[labels.FromStrings("__name__", "disk_free", "instance", m.id+":9100", "job", "node").String()] {
				at := time.UnixMilli(x.t)
				if at.After(start) {
					require.Less(w, at.Sub(last), 2*interval, "machine %s lacks a scrape at %s", m.id, last.Sub(start))
					last = at
				}
			}
			require.Less(w, end.Sub(last), 2*interval, m.id)
		}
	})
}
