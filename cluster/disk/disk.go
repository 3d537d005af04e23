// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

import (
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	maxDefaultMinFree = 1 << 30
	measureInterval   = time.Second
)

// DefaultMinFree returns the default of --storage.min-free for the file system of dir. It is 1 GiB,
// but at most a tenth of the file system, so that small volumes remain usable.
func DefaultMinFree(dir string) int64 {
	_, total, err := durable.DiskSpace(dir)
	if err != nil {
		return maxDefaultMinFree
	}
	return min(maxDefaultMinFree, total/10)
}

// Level classifies the amount of free disk space.
type Level int32

// The disk levels, from most to least free space.
const (
	OK       Level = iota
	Low            // Below --storage.min-free. The node sheds work that other nodes can do.
	Critical       // Below half of --storage.min-free. The node stops replicating samples.
)

// String returns the level as shown in the node's status. It is empty for OK.
func (l Level) String() string { return [...]string{"", "low", "critical"}[l] }

// Monitor monitors the file systems of the data directory. A node must act before the disk is
// completely full, because freeing space takes some. See reserve.go for what it still writes.
type Monitor struct {
	minFree int64 // Bytes to keep free. 0 disables monitoring.
	dirs    []string
	statfs  func(dir string) (free, total int64, err error)
	logger  *slog.Logger

	// Used only by the goroutine that calls Watch.
	measureFailed bool // The last measurement failed.
	measured      time.Time

	free           atomic.Int64
	current        atomic.Int32 // Holds a Level.
	quorumHasSpace atomic.Bool  // This node is low on space and a quorum of the others is not.
	shortage       atomic.Bool
	dispensable    atomic.Bool
}

// New returns a Monitor for the data directory dir. minFree is the number of bytes to keep free, and 0
// disables monitoring. statfs is durable.DiskSpace or a substitute for tests.
func New(dir string, least int64, statfs func(dir string) (free, total int64, err error), logger *slog.Logger) *Monitor {
	return &Monitor{minFree: max(least, 0), dirs: []string{dir, filepath.Join(dir, "raft")}, statfs: statfs, logger: logger}
}

// Level returns the most recently measured level.
func (d *Monitor) Level() Level { return Level(d.current.Load()) }

// Measure measures free space and reports whether the level has changed.
func (d *Monitor) Measure() (changed bool) {
	least := int64(math.MaxInt64)
	for _, dir := range d.dirs {
		free, _, err := d.statfs(dir)
		if err != nil {
			if !d.measureFailed {
				d.logger.Warn("Failed to determine free disk space", "dir", dir, "err", err)
			}
			d.measureFailed = true
			return false
		}
		least = min(least, free)
	}
	d.measureFailed = false
	d.free.Store(least)
	was := d.Level()
	now := d.nextLevel(was, least)
	d.current.Store(int32(now))
	return was != now
}

// withHysteresis returns the free space that it takes to leave the level with the given threshold.
func withHysteresis(threshold int64) int64 { return threshold + threshold/10 }

// nextLevel returns the level for the given free space.
func (d *Monitor) nextLevel(was Level, free int64) Level {
	below := func(level Level, m int64) bool {
		if was >= level {
			m = withHysteresis(m)
		}
		return free < m
	}
	switch {
	case d.minFree == 0:
		return OK
	case below(Critical, d.minFree/2):
		return Critical
	case below(Low, d.minFree):
		return Low
	}
	return OK
}

// Err returns an error that wraps durable.ErrDiskFull unless the level is OK.
func (d *Monitor) Err() error {
	if d.Level() == OK {
		return nil
	}
	return fmt.Errorf("%w: %d bytes free, want %d", durable.ErrDiskFull, d.free.Load(), withHysteresis(d.minFree))
}

// Full is like Err but returns an error only at level Critical.
func (d *Monitor) Full() error {
	if d.Level() != Critical {
		return nil
	}
	return d.Err()
}

// RecoversWith reports whether freeing that many bytes in the data directory would end a shortage.
func (d *Monitor) RecoversWith(bytes int64) bool {
	free, _, err := d.statfs(d.dirs[0])
	return err == nil && d.nextLevel(Low, free+bytes) == OK
}

// Free returns the free bytes at the last measurement.
func (d *Monitor) Free() int64 { return d.free.Load() }

// QuorumHasSpace reports whether this node is low on disk space while a quorum of other voters is
// not.
func (d *Monitor) QuorumHasSpace() bool { return d.quorumHasSpace.Load() }

// Shortage reports whether the cluster rejects new samples for lack of disk space.
func (d *Monitor) Shortage() bool { return d.shortage.Load() }

// Dispensable reports whether the other voters that respond and have space form a quorum.
func (d *Monitor) Dispensable() bool { return d.dispensable.Load() }

// Watch runs one monitoring step and must be called frequently. It measures free space at most once
// per second and calls changed when the level changes. It also updates QuorumHasSpace,
// Dispensable and Shortage from the reports of the other voters.
func (d *Monitor) Watch(self string, voters []string, others *peers.Table, changed func(Level)) {
	if d.minFree > 0 && time.Since(d.measured) >= measureInterval {
		startsLow := d.measured.IsZero() && d.Level() != OK
		d.measured = time.Now()
		if d.Measure() || startsLow {
			changed(d.Level())
			d.logLevel()
		}
	}
	var c census
	for _, id := range voters {
		if id != self {
			r, fresh := others.Get(id)
			c.add(r.Disk, fresh && r.CanVote())
		}
	}
	d.dispensable.Store(c.withSpace >= peers.Majority(len(voters)))
	if slices.Contains(voters, self) {
		c.add(d.Level().String(), true)
	}
	d.UpdateQuorum(c.voters, c.withSpace)
	d.shortage.Store(c.shortage())
}

// census counts the voters by their disk level.
type census struct {
	voters int
	// low includes the voters that are down, so that restarting one does not interrupt a shortage.
	low int
	// working counts the voters that respond, of which some are at level OK and some at Critical.
	working, withSpace, critical int
}

func (c *census) add(level string, working bool) {
	c.voters++
	if level != OK.String() {
		c.low++
	}
	if !working {
		return
	}
	c.working++
	switch level {
	case OK.String():
		c.withSpace++
	case Critical.String():
		c.critical++
	}
}

// shortage lets one low node stand in for a failed one, until the low node reaches Critical.
func (c *census) shortage() bool {
	quorum := peers.Majority(c.voters)
	tooManyLow := c.low > 0 && c.voters-c.low < quorum
	needsCritical := c.working >= quorum && c.working-c.critical < quorum
	return tooManyLow || needsCritical
}

func (d *Monitor) logLevel() {
	l := d.logger.With("free", d.Free(), "min_free", d.minFree)
	switch d.Level() {
	case OK:
		l.Info("Free disk space has recovered; resuming normal operation")
	case Low:
		l.Warn("Disk is nearly full: this node avoids leadership and has paused compaction; writes stop if a majority is affected")
	case Critical:
		l.Error("Disk is full: this node stops replicating samples until disk space is freed")
	}
}

// UpdateQuorum updates QuorumHasSpace from the number of voters, and from how many of them have
// enough space.
func (d *Monitor) UpdateQuorum(voters, withSpace int) {
	d.quorumHasSpace.Store(d.Level() != OK && withSpace >= peers.Majority(voters))
}
