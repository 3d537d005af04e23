// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/record"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/simnet"
)

// This file gives the machines of the walks disks of unequal size, and has the step that fills them
// with log. Like minFree and the log's segments, all sizes are about a thousandth of real ones.

const (
	// A small disk holds minFree, the data of any walk and a log of the normal size.
	smallDiskBytes = 4 << 20
	largeDiskBytes = 32 << 20
	// replayRate limits the bytes per second to a small disk. Otherwise a backlog would arrive in no
	// time, and the node could not react to it.
	replayRate = 1 << 20

	// ballastName is the name of a series that the model and the endpoint ignore.
	ballastName  = "ballast"
	ballastBytes = 2 << 10
)

// walkDisk is the disk of one process. All files of the data directory count.
type walkDisk struct {
	smallDisk
	size     int64
	measured atomic.Int64 // In Unix milliseconds.
}

// chooseDisks gives half of the machines a small disk, and the others a large one.
func (r *walk) chooseDisks(nodes int) {
	for _, i := range r.random.Perm(nodes) {
		least := []int64{largeDiskBytes, smallDiskBytes}[i%2]
		r.diskSizes = append(r.diskSizes, least+r.random.Int64N(least/8))
	}
	r.announce("the disks have %v bytes", r.diskSizes)
}

func (r *walk) diskSizeOf(m *machine) int64 { return r.diskSizes[slices.Index(r.machines, m)] }

func (r *walk) hasSmallDisk(m *machine) bool { return r.diskSizeOf(m) < largeDiskBytes }

// attachDisk makes a starting process use the disk of its machine, with the default rules for the log.
func (r *walk) attachDisk(p *process, c *cluster.Config) {
	d := &walkDisk{smallDisk: smallDisk{dir: p.dir}, size: r.diskSizeOf(p.m)}
	r.disks[p.m] = d
	c.TrailingLogBytes, c.Hooks.DefaultTrailingLogBytes, c.SnapshotLogBytes = 0, 1, 128<<10
	c.Hooks.Room = func(dir string) (free, total int64, err error) {
		err = d.update(dir)
		free = d.free()
		short := p.m.freeBytes.Load()
		if short != nil {
			free = min(free, *short)
		}
		return free, d.size, err
	}
	rates := map[simnet.Flow]int{}
	for _, from := range r.machines {
		for _, to := range r.machines {
			if r.hasSmallDisk(to) {
				rates[flow(from, to)] = replayRate
			}
		}
	}
	r.net.SetBandwidth(rates)
}

// update measures the disk. A large one is measured less often, because that is slow and it has plenty
// of space.
func (d *walkDisk) update(dir string) error {
	if d.size >= largeDiskBytes && time.Since(time.UnixMilli(d.measured.Load())) < 10*time.Second {
		return nil
	}
	d.measured.Store(time.Now().UnixMilli())
	_, _, err := d.space(dir)
	return err
}

// free returns the free space at the latest measurement.
func (d *walkDisk) free() int64 {
	used, _ := d.usage()
	return max(d.size-used.bytes, 0)
}

// checkDisks fails if a node has written more than its disk holds. A real write would have failed.
func (r *walk) checkDisks() {
	for _, m := range r.machines {
		d := r.disks[m]
		_, peak := d.usage()
		if peak.bytes > d.size {
			r.Fatalf("%s has filled its disk of %d bytes: %v", m.id, d.size, peak.byFolder)
		}
	}
}

// floodDuringAbsence makes a node miss a flood and return. It prefers a node with a small disk.
func (r *walk) floodDuringAbsence() bool {
	if !r.canLoseNode() {
		return false
	}
	nodes := r.runningNodes()
	small := slices.DeleteFunc(slices.Clone(nodes), func(p *process) bool { return !r.hasSmallDisk(p.m) })
	if r.usually() && len(small) > 0 {
		nodes = small
	}
	a := r.leaveBy(pick(r.random, byPause, byPartition, byStop, byKill, byPowerCut), pick(r.random, nodes...).m)
	r.takeSteps(r.random.IntN(2), r.dataSteps())
	r.flood()
	r.bringBack(a)
	return true
}

// flood writes up to as much log as a small disk holds, in less time than the nodes keep it for an
// absent member. It repeats one entry, so that the stored data does not grow.
func (r *walk) flood() {
	const entriesPerPart, interval = 40, 250 * time.Millisecond
	bytes := pick[int64](r.random, smallDiskBytes*2/3, smallDiskBytes, smallDiskBytes)
	r.announce("write %d bytes of log", bytes)
	padding := strings.Repeat("x", ballastBytes)
	e := entry.Append{Series: []record.RefSeries{{Labels: labels.FromStrings("__name__", ballastName, "padding", padding)}}}
	e.Fresh.Add(0, storage.Sample{T: r.model.newest})
	data := e.Encode()
	for range bytes / ballastBytes / entriesPerPart {
		r.call(func(ctx context.Context, p *process) error {
			var commits errgroup.Group
			for range entriesPerPart {
				commits.Go(func() error {
					_, err := p.cluster.Requests.Propose(ctx, slices.Clone(data))
					return err
				})
			}
			return commits.Wait()
		})
		time.Sleep(interval)
	}
	for _, a := range r.absent {
		a.backlog += bytes
	}
	r.forwarding.flooded = true
}

// exceedsFreeSpace reports whether an absent node could continue from its log, but lacks the space
// for the entries that it has missed.
func (r *walk) exceedsFreeSpace(a *absence) bool {
	hasLog := a.how != byLostLog && a.how != byWipe
	isRecent := time.Since(a.since) < time.Hour
	return hasLog && isRecent && a.backlog > r.disks[a.machine].free()
}
