// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"errors"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/cluster/capacity"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/server"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

const (
	envMonths = "DEUCALION_AGEING_MONTHS"

	oneDay       = 24 * time.Hour
	daysPerMonth = 30
	// Both retentions and the bucket's deletion delay are over within the first month, so the
	// cluster holds as much data in the second month as in the last.
	ageingLocalDays  = 15
	ageingBucketDays = 22

	// Each day, the cluster runs for about awakeTime from wakeTime on. The rest is skipped.
	wakeTime  = 2*time.Hour + 20*time.Minute
	awakeTime = 2500 * time.Millisecond
	// To save CPU time, the months in the middle run only every third day. Admin calls, new survivors
	// and leader changes fall on those days.
	everyDay, everyThirdDay = 1, 3
)

// TestAgeing gives a cluster the same load every month for over two years, and requires that the
// last month costs no more than the second. It measures the whole process, so it must run alone.
//
// It compares resources, such as the heap, descriptors, disk and bucket, and the work per day. The
// disks are sized by docs/how-to/size.md, with its fixed part scaled down, and must never reject a
// write. No node restarts between the two months, because that would hide a leak. The leader
// changes regularly in the first year, and stays in the second. In the end, a backup must restore
// every sample into an empty cluster.
//
// The method has limits. Periodic work runs once after each skip of the clock, so a small leak per
// heartbeat would go unnoticed. The load has no scrapes or rules. The lists of the last 1,024 deletes
// and admin request IDs are still filling up after two years, and are subtracted.
func TestAgeing(t *testing.T) {
	months, err := strconv.Atoi(cmp.Or(os.Getenv(envMonths), "25"))
	require.NoError(t, err, envMonths)
	require.GreaterOrEqual(t, months, 3, envMonths)
	testseed.Run(t, func(t *testing.T, seed uint64) {
		inWorld(t, seed, 0, func(w *world) { newAgeing(w).run(months) })
	})
}

// ageing is one run of TestAgeing.
type ageing struct {
	*world
	load      *ageingLoad
	objects   *countingBucket
	disks     map[*machine]*smallDisk
	nextMonth time.Time // when the first day of the next month runs
}

func newAgeing(w *world) *ageing {
	w.bucket = newFlakyBucket(w.rng(5, 0))
	w.retention, w.bucketRetention = ageingLocalDays*oneDay, ageingBucketDays*oneDay
	w.config = "global: {external_labels: {cluster: sim}}"
	// The nodes bypass the faults of flakyBucket, because it remembers every object that it ever had.
	a := &ageing{world: w, load: newAgeingLoad(w), objects: &countingBucket{Bucket: w.bucket.InMemBucket}, disks: map[*machine]*smallDisk{}}
	a.nextMonth = simulationStart.Add(wakeTime)
	w.editOptions = a.configure
	return a
}

func (a *ageing) configure(p *process, o *server.Config) {
	if a.disks[p.m] == nil {
		a.disks[p.m] = &smallDisk{dir: p.dir}
	}
	o.Storage.Options.FreezeSamples = samplesPerDay
	o.Storage.Options.ScrubInterval = 5 * oneDay
	o.Cluster.DigestInterval = time.Hour
	o.Cluster.Node.LogSegmentBytes = 128 << 10
	o.Storage.MaxSeries = capacity.Auto
	o.Cluster.Node.MinFree = ageingMinFree
	o.Cluster.Node.Hooks.Room = a.disks[p.m].space
	o.Hooks.OpenBucket = func() (objstore.Bucket, error) { return a.objects, nil }
}

func (a *ageing) run(months int) {
	a.startCluster()
	defer a.stopAll()
	a.awaitHealthy()
	time.Sleep(settlingTime)
	// Snapshots and the bucket's metadata list the latest terms. Fill that list before measuring.
	for i := range snapshot.MaxTerms {
		a.makeLeader(a.machines[i%len(a.machines)])
	}

	// A restart would hide a leak, so there is none between the two measured months. Leader changes
	// stop halfway, to reveal both a leak in each term and a leak within a term.
	a.runMonth(everyDay, func(day int) {
		a.restartNodes(day)
		a.rotateLeader(day)
	})
	second := a.measureMonth("second")
	for month := 3; month < months; month++ {
		step := everyThirdDay
		if month == months-1 { // Its samples are still there in the last month.
			step = everyDay
		}
		a.runMonth(step, func(day int) {
			if month <= months/2 {
				a.rotateLeader(day)
			}
		})
	}
	a.compare(second, a.measureMonth("last"))

	// The aged state must also survive restarts and a catch-up.
	a.runMonth(everyDay, func(day int) {
		a.restartNodes(day)
		a.takeNodeDown(day)
	})
	a.restoreIntoEmptyCluster()
}

// restoreIntoEmptyCluster moves the samples to new machines and a new bucket by way of a backup.
func (a *ageing) restoreIntoEmptyCluster() {
	x := backup.Restore{From: objstore.NewInMemBucket(), LongTerm: a.bucket.InMemBucket}
	a.backUpTo(x.From, a.machines[0].running.Load(), false)
	flags := a.storageFlags
	flags.bucket, a.editOptions = newFlakyBucket(a.rng(5, 1)), nil
	a.replaceCluster(len(a.machines), flags, nil)
	a.restoreTo(a.machines[0].running.Load(), x)
	for turn := range a.machines {
		a.load.compare(turn, daysAgo(ageingBucketDays-1), everything)
	}
}

// runMonth runs one in step days of a month, and calls after at the end of each.
func (a *ageing) runMonth(step int, after func(day int)) {
	first := a.nextMonth
	a.nextMonth = first.Add(daysPerMonth * oneDay)
	for day := 0; day < daysPerMonth; day += step {
		a.idleUntil(first.Add(time.Duration(day) * oneDay))
		a.runDay(day)
		after(day)
	}
}

// runDay runs the load of a day of the month, and the background work that follows from it.
func (a *ageing) runDay(day int) {
	a.load.write(day)
	time.Sleep(awakeTime / 2)
	a.load.change(day)
	time.Sleep(awakeTime / 2)
	if day%2 == 1 {
		a.load.query(day)
	}
	for m, disk := range a.disks {
		require.NoError(a, errors.Join(m.fatalError(), disk.check()), "%s on %s, day %d of its month", m.id, time.Now().Format(time.DateOnly), day)
	}
}

// restartNodes restarts one node on each of the first days of a month.
func (a *ageing) restartNodes(day int) {
	if day < len(a.machines) {
		a.machines[day].stop()
		a.awaitHealthy()
	}
}

// takeNodeDown stops a node for so long that it needs a snapshot, and that it misses an import and
// a delete. It is the node that serves the query for all samples at the end of the month.
// To make space for the new blocks, it must clear its cache, or else exit once for a rebuild.
func (a *ageing) takeNodeDown(day int) {
	m := a.machines[daysPerMonth%len(a.machines)]
	switch day {
	case 3:
		m.stop()
	case 28:
		m.start()
		node := m.running.Load().cluster
		require.Eventually(a, func() bool { return m.fatalError() != nil || node.Ready() == nil }, recoveryTimeout, time.Second)
		if err := m.fatalError(); err != nil {
			require.ErrorContains(a, err, "outdated data")
			m.stop()
		}
		a.awaitHealthy()
		require.Positive(a, m.running.Load().metric("deucalion_raft_snapshot_installs_total"), "catch-ups from a snapshot")
	}
}

// rotateLeader makes each node the leader once in a month.
func (a *ageing) rotateLeader(day int) {
	if day%9 == 6 {
		a.makeLeader(a.machines[day/9])
		time.Sleep(awakeTime)
	}
}

func (a *ageing) makeLeader(m *machine) {
	node := m.running.Load().cluster
	if !node.Roster.IsLeader() {
		require.NoError(a, node.Failover.TransferLeadership(a.Context(), m.id))
	}
	time.Sleep(time.Second)
	require.True(a, node.Roster.IsLeader(), "%s has not become the leader", m.id)
}
