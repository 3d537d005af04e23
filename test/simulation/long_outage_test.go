// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

const (
	longOutageLength = 3 * oneDay
	// mergeWindow is the time range that an island merges at once.
	mergeWindow = 2 * time.Hour
	// longOutageLimit holds about two of the three days.
	longOutageLimit = 3 << 20
	// longOutageVolume is the smallest volume on which a node does not lower that limit. Reservations of
	// disk space grow with the volume.
	longOutageVolume = 8 * longOutageLimit
	// longOutageHeadroom is the space above --storage.min-free when the merge starts: the sixteenth of
	// the volume that a size limit leaves for new blocks, and a little for the Raft log.
	longOutageHeadroom = longOutageVolume/16 + 1<<20
)

var longOutageJob = fleetJob{name: "large", targets: 1, interval: 20 * time.Minute, timeout: 10 * time.Second, filler: 1000}

// longOutage is one run of TestLongOutage.
type longOutage struct {
	*world
	target *exporter
	disks  map[*machine]*tightDisk
}

// TestLongOutage leaves one node alone for three days, in a cluster that is at its size limit. The
// disks have far less free space than the island has collected, and the leader is cut off during the
// merge. The time between the scrapes is skipped.
func TestLongOutage(t *testing.T) {
	inWorld(t, 1, 2, func(w *world) {
		defer w.startFleet([]fleetJob{longOutageJob})()
		w.fleet.startClients = func() {}
		require.NoError(w, os.WriteFile("fleet.yml", []byte("groups: []"), 0o644))
		l := &longOutage{world: w, disks: map[*machine]*tightDisk{}}
		w.config, w.retentionSize, w.editOptions = "global: {}", longOutageLimit, l.configure
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		l.target = w.fleet.exporters["large/0"]
		l.fillToLimit()

		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		island := s.followers[0]
		s.leader.stop()
		s.followers[1].stop()
		scrapes := l.scrapeAlone()
		store := filepath.Join(island.dir, "island")
		windowBytes := l.checkStore(store)

		for _, d := range l.disks {
			require.NoError(w, d.tighten())
		}
		w.repair()
		l.watchMerge(island, scrapes, store)
		w.awaitHealthy()
		time.Sleep(2 * retentionInterval)
		l.checkResult(island, scrapes, windowBytes)
	})
}

func (l *longOutage) configure(p *process, o *server.Config) {
	if l.disks[p.m] == nil {
		l.disks[p.m] = &tightDisk{smallDisk: smallDisk{dir: p.dir}}
	}
	o.Storage.Options.FreezeSamples = int64(longOutageJob.filler) * int64(mergeWindow/longOutageJob.interval)
	o.Cluster.Node.Hooks.Room = l.disks[p.m].space
}

// fillToLimit writes the days before the test, and waits until the size limit has dropped the first.
func (l *longOutage) fillToLimit() {
	p, now := l.machines[0].running.Load(), time.Now()
	first := now.Add(-5 * oneDay)
	for at := first; at.Before(now); at = at.Add(longOutageJob.interval) {
		b := p.fsm.NewBatch()
		for i := range longOutageJob.filler {
			b.Series(labels.FromStrings("__name__", "before", "i", strconv.Itoa(i)))
			b.Add(storage.Sample{T: at.UnixMilli(), V: fillerValue(i, at)})
		}
		out, err := b.Commit(l.Context(), p.cluster.Requests)
		b.Release()
		require.NoError(l, err)
		require.Empty(l, out.Refused)
	}
	require.Eventually(l, func() bool { return l.timesOf(l.machines[0], "before", "0")[0].After(first) }, 5*time.Minute, time.Second)
}

// timesOf returns the times at which the replicated state of m has a series.
func (l *longOutage) timesOf(m *machine, name, i string) (times []time.Time) {
	stored, err := m.running.Load().dump(
		labels.MustNewMatcher(labels.MatchEqual, "__name__", name), labels.MustNewMatcher(labels.MatchEqual, "i", i))
	require.NoError(l, err)
	for _, row := range stored {
		for _, s := range row {
			times = append(times, time.UnixMilli(s.t))
		}
	}
	return times
}

// scrapeAlone lets the outage pass, and returns the times of its scrapes.
func (l *longOutage) scrapeAlone() (scrapes []time.Time) {
	const awake = 1500 * time.Millisecond
	time.Sleep(2 * islandAfter)
	require.EqualValues(l, 1, l.sum("deucalion_island"))
	interval, end := longOutageJob.interval, time.Now().Add(longOutageLength)
	for due := time.Now().Truncate(interval).Add(interval + l.target.offset); due.Before(end); due = due.Add(interval) {
		skipTo(due.Add(-awake))
		time.Sleep(2 * awake)
		require.Equal(l, 1, l.requestsSince(due), "scrapes at %s", due)
		scrapes = append(scrapes, due)
	}
	time.Sleep(time.Minute)
	return scrapes
}

func (l *longOutage) requestsSince(t time.Time) (n int) {
	for _, m := range l.machines {
		n += l.fleet.requestsFrom(m, "large/0", t)
	}
	return n
}

// checkStore checks that the store fits neither the limit nor the free space, and returns the size of
// a window.
func (l *longOutage) checkStore(store string) (windowBytes int64) {
	metas, err := filepath.Glob(filepath.Join(store, "samples", "*", "meta.json"))
	require.NoError(l, err)
	require.NotEmpty(l, metas)
	var bytes int64
	for _, meta := range metas {
		bytes += durable.Size(filepath.Dir(meta))
	}
	require.Greater(l, bytes, int64(max(longOutageLimit, minFree+longOutageHeadroom)))
	l.Logf("the island has %d blocks of %d bytes", len(metas), bytes)
	return bytes / int64(len(metas))
}

// mergedScrapes returns how many scrapes of the outage m has. They must be the newest, each once.
func (l *longOutage) mergedScrapes(m *machine, scrapes []time.Time) int {
	end := scrapes[len(scrapes)-1].Add(longOutageJob.interval)
	stored := slices.DeleteFunc(l.timesOf(m, "fleet_filler", "0"), func(at time.Time) bool {
		return !period{scrapes[0].Add(-time.Second), end.Add(-time.Second)}.contains(at)
	})
	require.LessOrEqual(l, len(stored), len(scrapes), m.id)
	for i, want := range scrapes[len(scrapes)-len(stored):] {
		require.WithinDuration(l, want, stored[i], time.Second, "%s must have the %d newest scrapes", m.id, len(stored))
	}
	return len(stored)
}

// watchMerge cuts off the leader once a few windows have been merged, and returns when the store is
// gone. The network is slow, so that each window takes some time.
func (l *longOutage) watchMerge(island *machine, scrapes []time.Time, store string) {
	delays := map[simnet.Flow]time.Duration{}
	for _, f := range l.flowsFrom(l.machines...) {
		delays[f] = 20 * time.Millisecond
	}
	l.net.SetLatency(delays)
	perWindow := int(mergeWindow / longOutageJob.interval)
	start, merged := time.Now(), 0
	for merged < 4*perWindow {
		require.Less(l, time.Since(start), 3*time.Minute, "only %d scrapes have been merged", merged)
		time.Sleep(100 * time.Millisecond)
		merged = l.mergedScrapes(island, scrapes)
	}
	require.Less(l, merged, 8*perWindow, "the windows must arrive one by one")

	s := &injection{w: l.world, rng: l.rng(0, 1)}
	s.findLeader()
	term := s.leader.running.Load().cluster.Roster.CurrentTerm()
	l.net.Cut(false, l.flowsAround(s.leader)...)
	time.Sleep(islandAfter - 3*time.Second)
	l.net.Cut(false)
	require.Greater(l, s.followers[0].running.Load().cluster.Roster.CurrentTerm(), term)
	for {
		if _, err := os.Stat(store); os.IsNotExist(err) {
			break
		}
		require.Less(l, time.Since(start), 10*time.Minute, "the store is not deleted; %d scrapes have been merged", merged)
		time.Sleep(time.Second)
		merged = l.mergedScrapes(island, scrapes)
	}
	l.Logf("the merge took %s", time.Since(start))
	l.net.SetLatency(nil)
}

func (l *longOutage) checkResult(island *machine, scrapes []time.Time, windowBytes int64) {
	perWindow := int(mergeWindow / longOutageJob.interval)
	// The limit drops whole blocks, of up to a tenth of its size, and the newest window is incomplete.
	windows := int(longOutageLimit*9/10/windowBytes) - 1
	merged := l.mergedScrapes(island, scrapes)
	l.Logf("%d of %d scrapes are stored", merged, len(scrapes))
	require.GreaterOrEqual(l, merged, windows*perWindow, "scrapes within the size limit")
	for m, d := range l.disks {
		require.LessOrEqual(l, m.running.Load().fsm.Storage().BlocksSize(), int64(longOutageLimit), m.id)
		_, peak := d.usage()
		require.GreaterOrEqual(l, d.size.Load()-peak.bytes, int64(minFree), "least free space on %s, with %v", m.id, peak.byFolder)
	}
	const reportSeries = 6 // With fleet_value.
	imported := int(l.sum("deucalion_island_filled_samples_total")) / (longOutageJob.filler + reportSeries)
	require.LessOrEqual(l, imported, len(scrapes)+perWindow, "the election may cost one window")

	l.fleet = nil // Its checks need the history that the size limit has dropped.
	stored := l.compareNodes()
	for i := range longOutageJob.filler {
		key := fmt.Sprintf(`{__name__="fleet_filler", fleet="rare", i="%d", instance="large/0", job="large"}`, i)
		row := since(stored[key], scrapes[len(scrapes)-merged].Add(-time.Second).UnixMilli())
		require.GreaterOrEqual(l, len(row), merged, key)
		for n, at := range scrapes[len(scrapes)-merged:] {
			require.Equal(l, fillerValue(i, at), row[n].v, "%s at %s", key, at)
		}
	}
}

// tightDisk has plenty of space until tighten is called.
type tightDisk struct {
	smallDisk
	size atomic.Int64
}

// tighten leaves longOutageHeadroom for all that the node writes from now on.
func (d *tightDisk) tighten() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	used, err := d.measure()
	d.last = used
	d.size.Store(used.bytes + minFree + longOutageHeadroom)
	return err
}

// space implements cluster.Hooks.Room. The rest of the volume belongs to other files.
func (d *tightDisk) space(dir string) (free, total int64, err error) {
	size := d.size.Load()
	if size == 0 {
		return longOutageVolume / 2, longOutageVolume, nil
	}
	_, _, err = d.smallDisk.space(dir)
	used, _ := d.usage()
	return max(size-used.bytes, 0), longOutageVolume, err
}
