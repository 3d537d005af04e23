// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

const backlogOutage = 5 * time.Hour

// backlogRun is a cluster that scrapes, and has a sender that buffers one sample per minute.
type backlogRun struct {
	*world
	window time.Duration
	sentTo time.Time // The start of the sender's backlog.
}

func runBacklog(t *testing.T, nodes int, window time.Duration, play func(r *backlogRun)) {
	inWorld(t, 1, 1, func(w *world) {
		x := &weather{w: w}
		defer x.serve()()
		w.outOfOrderWindow = window
		w.startNodes(nodes)
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(30 * time.Second)
		play(&backlogRun{world: w, window: window, sentTo: time.Now()})
	})
}

// write retries a request until the cluster has taken it, and returns the number of refused samples.
func (r *backlogRun) write(name string, from, to time.Time) (refused int) {
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		err := r.machines[len(r.machines)-1].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(r.Context(), 10*time.Second)
			defer cancel()
			b := p.fsm.NewBatch()
			defer b.Release()
			b.Series(labels.FromStrings("__name__", name))
			refused = 0
			for at := from; !at.After(to); at = at.Add(time.Minute) {
				b.Add(storage.Sample{T: at.UnixMilli(), V: 1})
				refused++
			}
			out, err := b.Commit(ctx, p.cluster.Requests)
			refused -= out.Floats
			return err
		})
		if err == nil {
			return refused
		}
		require.Less(r, time.Since(start), 2*time.Minute, "%v", err)
	}
}

// sendBacklog sends a part of the backlog, right after another sender's current sample.
func (r *backlogRun) sendBacklog(length time.Duration) (refused int) {
	require.Zero(r, r.write("live", time.Now(), time.Now()))
	from := r.sentTo
	r.sentTo = from.Add(length)
	return r.write("backlog", from, r.sentTo.Add(-time.Minute))
}

// passOutage lets d pass in an outage that has just begun.
func (r *backlogRun) passOutage(d time.Duration) {
	time.Sleep(time.Minute)
	skipTo(time.Now().Add(d - 2*time.Minute))
	time.Sleep(time.Minute)
}

func (r *backlogRun) stopFor(d time.Duration, machines ...*machine) {
	for _, m := range machines {
		m.kill(false)
	}
	r.passOutage(d)
	r.restartStopped()
}

func (r *backlogRun) lackSpaceFor(d time.Duration) {
	for _, m := range r.machines {
		m.freeBytes.Store(new(int64(minFree * 7 / 8)))
	}
	r.passOutage(d)
	require.Equal(r, r.window, r.windowInEffect(), "uploads must be able to free space")
	r.repair()
}

func (r *backlogRun) windowInEffect() time.Duration {
	return r.machines[0].running.Load().fsm.Settings().OutOfOrderWindow
}

func TestBacklogSurvivesAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		nodes  int
		outage func(r *backlogRun)
	}{
		"an island":      {3, func(r *backlogRun) { r.stopFor(backlogOutage, r.machines[:2]...) }},
		"all nodes stop": {3, func(r *backlogRun) { r.stopFor(backlogOutage, r.machines...) }},
		"a single node":  {1, func(r *backlogRun) { r.stopFor(backlogOutage, r.machines...) }},
		"suspended":      {1, func(*backlogRun) { skipTo(time.Now().Add(backlogOutage)) }},
		"low disks":      {3, func(r *backlogRun) { r.lackSpaceFor(backlogOutage) }},
		"two outages": {3, func(r *backlogRun) {
			r.stopFor(backlogOutage/2, r.machines[:2]...)
			r.awaitHealthy()
			time.Sleep(time.Minute)
			r.lackSpaceFor(backlogOutage / 2)
		}},
	} {
		if testing.Short() && name != "an island" && name != "suspended" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			runBacklog(t, c.nodes, time.Hour, func(r *backlogRun) {
				begin := r.sentTo
				c.outage(r)
				require.Zero(r, r.sendBacklog(time.Hour))
				tooOld := begin.Add(-time.Hour - 5*time.Minute)
				require.Equal(r, 1, r.write("old", tooOld, tooOld))

				r.awaitHealthy()
				s := &injection{w: r.world, rng: r.rng(0, 0)}
				s.findLeader()
				s.leader.kill(false)
				time.Sleep(10 * time.Second)
				r.restartStopped()
				r.awaitHealthy()
				time.Sleep(time.Minute)
				require.Zero(r, r.sum("deucalion_cluster_setting_differs"))

				r.idle(time.Hour)
				require.Zero(r, r.sendBacklog(backlogOutage))
				r.idle(backlogOutage)
				require.Equal(r, time.Hour, r.windowInEffect())
				r.compareNodes()
			})
		})
	}
}

// idle skips a time in which the cluster works. Unlike idleUntil, it keeps the recorded outages.
func (r *backlogRun) idle(d time.Duration) {
	p := r.machines[0].running.Load()
	key := kv.BindJSON[map[string]any](kv.IslandRecord)
	timeutil.Sleep(r.Context(), timeutil.Until(5*time.Second)+time.Second) // Between two heartbeats.
	record, _, err := key.Get(p.fsm)
	require.NoError(r, err)
	end := time.Now().Add(d)
	record["alive"] = end
	var heartbeat kv.Changes
	key.Set(&heartbeat, record)
	require.NoError(r, p.cluster.Requests.Put(r.Context(), kv.Unfenced, heartbeat))
	time.Sleep(quietTime)
	skipTo(end)
	time.Sleep(time.Minute)
}

func TestZeroWindowIsNotWidened(t *testing.T) {
	runBacklog(t, 1, 0, func(r *backlogRun) {
		r.stopFor(backlogOutage, r.machines...)
		require.Equal(r, 60, r.sendBacklog(time.Hour))
		require.Zero(r, r.windowInEffect())
	})
}

func TestUploadsWaitForTheBacklog(t *testing.T) {
	runBacklog(t, 1, time.Hour, func(r *backlogRun) {
		r.bucket = newFlakyBucket(r.rng(5, 0))
		r.restart(0)
		uploadedTo := func() int64 { return shipper.UploadPosition(r.machines[0].running.Load().fsm) }
		r.stopFor(backlogOutage, r.machines...)
		r.awaitHealthy()
		time.Sleep(10 * time.Minute)
		require.LessOrEqual(r, uploadedTo(), r.sentTo.UnixMilli())
		require.Zero(r, r.sendBacklog(backlogOutage))
		r.idle(backlogOutage)
		require.Eventually(r, func() bool { return uploadedTo() >= r.sentTo.UnixMilli() }, 30*time.Minute, time.Second)
	})
}
