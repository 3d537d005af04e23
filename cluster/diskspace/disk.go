// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package diskspace watches the room on a node's disk.
package diskspace

import (
	"fmt"
	"log/slog"
	"math"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	maxDefaultMinFree = 1 << 30
	measureEvery      = time.Second
)

// DefaultMinFree is what --storage.min-free should be on the file system of dir when nobody has said it: 1 GiB, at most a
// tenth of the whole, so that small volumes are of use.
func DefaultMinFree(dir string) int64 {
	_, total, err := durable.Room(dir)
	if err != nil {
		return maxDefaultMinFree
	}
	return min(maxDefaultMinFree, total/10)
}

// Level says how much room there is.
type Level int32

const (
	OK       Level = iota
	Low            // below --storage.min-free: this node gives up what others can do
	Critical       // below half of it: this node writes nothing more to its log
)

// String is the level as it stands in a status, "" for OK.
func (l Level) String() string { return [...]string{"", "low", "critical"}[l] }

// Disk is that of the data directory. A disk that is really full is too late: the log store needs a restart after it, and
// the memtables' TSDB panics when it cannot write a chunk. So a node stops short of that, first for the sake of those
// that have room, then altogether; what it stopped, it resumes by itself.
type Disk struct {
	min    int64 // 0: not watched
	dirs   []string
	room   func(dir string) (free, total int64, err error)
	logger *slog.Logger

	// Of the goroutine that watches.
	blind    bool // the last look failed
	measured time.Time

	free            atomic.Int64
	current         atomic.Int32 // a Level
	majorityHasRoom atomic.Bool  // while this node is low: without it, too
	majorityLow     atomic.Bool
}

// New returns a Disk for a data directory. least is how many bytes are left alone; 0: it does not look. room is durable.Room, or takes its place.
func New(dir string, least int64, room func(dir string) (free, total int64, err error), logger *slog.Logger) *Disk {
	return &Disk{min: max(least, 0), dirs: []string{dir, filepath.Join(dir, "raft")}, room: room, logger: logger}
}

// Level is the newest one.
func (d *Disk) Level() Level { return Level(d.current.Load()) }

// Measure looks at the file systems and returns whether the level has changed.
func (d *Disk) Measure() (changed bool) {
	least := int64(math.MaxInt64)
	for _, dir := range d.dirs {
		free, _, err := d.room(dir)
		if err != nil {
			if !d.blind {
				d.logger.Warn("Cannot tell how much room the disk has", "dir", dir, "err", err)
			}
			d.blind = true
			return false
		}
		least = min(least, free)
	}
	d.blind = false
	d.free.Store(least)
	was := d.Level()
	now := d.judge(was, least)
	d.current.Store(int32(now))
	return was != now
}

// startShare is the part of min that must be free for a start: replaying the log fills memtables, which write chunks.
// While it runs a node keeps four times as much; only something else on this disk can have taken it.
const startShare = 8

// CheckStart refuses a start on a disk that is so full that TSDB would panic.
func (d *Disk) CheckStart() error {
	d.free.Store(math.MaxInt64) // where it cannot be told
	d.Measure()
	if free := d.free.Load(); free < d.min/startShare {
		return fmt.Errorf("%w: %d bytes free, a start needs %d (an eighth of --storage.min-free): make room, or lower the flag",
			durable.ErrFull, free, d.min/startShare)
	}
	return nil
}

// judge applies the marks. A level is left only a tenth above the mark at which it was entered.
func (d *Disk) judge(was Level, free int64) Level {
	mark := func(level Level, m int64) bool {
		if was >= level {
			m += m / 10
		}
		return free < m
	}
	switch {
	case d.min == 0:
		return OK
	case mark(Critical, d.min/2):
		return Critical
	case mark(Low, d.min):
		return Low
	}
	return OK
}

// RefusesEntries: a follower takes no entries when there are enough others, or when there is no room at all. It still
// hears heartbeats and votes.
func (d *Disk) RefusesEntries() bool {
	l := d.Level()
	return l == Critical || l == Low && d.majorityHasRoom.Load()
}

// Err is nil when there is room.
func (d *Disk) Err() error {
	if d.Level() == OK {
		return nil
	}
	return fmt.Errorf("%w: %d bytes free, want %d", durable.ErrFull, d.free.Load(), d.min)
}

// Full is an error while this node writes nothing more to its log.
func (d *Disk) Full() error {
	if d.Level() != Critical {
		return nil
	}
	return d.Err()
}

// Fits returns an error that wraps durable.ErrFull if bytes more in dir would not leave --storage.min-free. Where it cannot be told they fit.
func (d *Disk) Fits(dir string, bytes int64) error {
	free, _, err := d.room(dir)
	if err != nil || free >= bytes+d.min {
		return nil
	}
	return fmt.Errorf("%w: %d bytes free, %d are needed: %d for what comes and %d to leave alone (--storage.min-free)",
		durable.ErrFull, free, bytes+d.min, bytes, d.min)
}

// Free is how many bytes there were at the last look.
func (d *Disk) Free() int64 { return d.free.Load() }

// MajorityHasRoom tells, while this disk is low, whether the others can do without it.
func (d *Disk) MajorityHasRoom() bool { return d.majorityHasRoom.Load() }

// MajorityLow tells whether a majority of the nodes has too little room.
func (d *Disk) MajorityLow() bool { return d.majorityLow.Load() }

// Watch is called all the time. Once a second it measures the room, and has changed told of a new level. From what the other voters
// say of themselves it learns whether they have any.
func (d *Disk) Watch(self string, voters []string, others *peers.Table, changed func(Level)) {
	if d.min == 0 {
		return
	}
	if time.Since(d.measured) >= measureEvery {
		d.measured = time.Now()
		if d.Measure() {
			changed(d.Level())
			d.logLevel()
		}
	}
	roomy, low := 0, 0
	if d.Level() != OK && slices.Contains(voters, self) {
		low++
	}
	for _, r := range others.Fresh(voters) {
		switch {
		case r.Disk != "":
			low++
		case r.Votes():
			roomy++
		}
	}
	d.Compare(len(voters), roomy, low)
}

func (d *Disk) logLevel() {
	l := d.logger.With("free", d.Free(), "min_free", d.min)
	switch d.Level() {
	case OK:
		l.Info("The disk has room again, going on")
	case Low:
		l.Warn("The disk is nearly full: this node is not ready, does not lead if another can, and merges nothing")
	case Critical:
		l.Error("The disk is full: this node takes no more entries until there is room")
	}
}

// Compare takes in how many of the voters have room, and how many are low, this node included.
func (d *Disk) Compare(voters, roomy, low int) {
	majority := peers.Majority(voters)
	d.majorityHasRoom.Store(d.Level() != OK && roomy >= majority)
	d.majorityLow.Store(voters > 0 && low >= majority)
}
