// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/internal/testkit/fault"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// A node that is too far behind for the log catches up by what it lacks. The leader's Raft offers it a snapshot
// (offer.go); the node's fetcher, below, gets the blocks that are not on this disk from the node that made
// the offer, and puts them together with its own. When the leader offers that snapshot again, it is installed by a rename.
//
// Everything lies in <Dir>/snapshots-raft/incoming and survives restarts:
//
//	<snapshot>/offer        what is fetched
//	<snapshot>/state        its state file
//	<snapshot>/data/        the whole snapshot, once it is complete and has been verified
//	blocks/<ULID>/...       fetched files; their contents are known by their names, so another offer may use them too
//	....<crc>.part          the beginning of a file
const (
	incomingName = "incoming"
	offerName    = "offer"
)

const (
	// patience is how long a fetch goes on without a byte before the newest offer replaces it.
	patience = 30 * time.Second
	// tidyEvery is how often the fetcher looks whether what it holds is still of use.
	tidyEvery = 10 * time.Second
)

// Node is the node that is brought up to date.
type Node interface {
	// Applied is what its state machine has applied.
	Applied() (index, term uint64)
	// Snapshot makes a snapshot of what was applied since the last one, if it can.
	Snapshot(ctx context.Context) error
	// Fits returns an error that wraps durable.ErrFull if the disk of dir has no room for bytes more.
	Fits(dir string, bytes int64) error
	// Full is an error that wraps durable.ErrFull while the node writes nothing more.
	Full() error
}

// Fetcher brings snapshots of other nodes here. One fetch runs at a time, and goes on while it makes progress: what it brings is
// a base for the next one, should there be a newer offer by then.
type Fetcher struct {
	node    Node
	from    files.Streamer
	store   *Store
	dir     string
	logger  *slog.Logger
	metrics *metrics
	wake    chan struct{} // has something when there is an offer or an end to look at
	short   *offer        // the last one that did not fit; the fetcher's own

	mu       sync.Mutex              // protects the following
	cancel   context.CancelCauseFunc // of the fetch that runs
	newest   *offer                  // the last offer, nil when there is nothing to do
	ready    *offer                  // has been fetched and waits for the leader to offer it again
	progress *Progress               // of the fetch that runs, or of the one that is ready
}

// NewFetcher returns the fetcher of s, which hands it all offers. Called before Raft starts. Its owner calls Run.
func NewFetcher(s *Store, n Node, from files.Streamer, reg prometheus.Registerer) *Fetcher {
	c := &Fetcher{
		node: n, from: from, store: s, dir: filepath.Join(s.dir, incomingName),
		logger: s.logger, wake: make(chan struct{}, 1),
	}
	c.metrics = newMetrics(reg, c)
	s.take = c.receive
	return c
}

// receive is the store's receiveFunc. Raft's main loop calls it: it must not wait.
func (c *Fetcher) receive(o *offer, dst string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.Poke()
	index, term := c.node.Applied()
	installed := c.store.find(o.Index, o.Term) != "" && index == o.manifest.Index && term == o.manifest.Term
	if !installed && !o.same(c.ready) {
		c.newest = o
		return fmt.Errorf("%w: %s of node %s", ErrFetching, o.Snapshot, o.Node)
	}
	fault.Point(fault.CatchUpBeforeCommit)
	c.newest, c.ready = nil, nil
	if p := c.progress; p != nil && p.Snapshot == o.Snapshot { // not that of a fetch that goes on
		c.progress = nil
	}
	if installed {
		return errInstalled
	}
	if err := os.Remove(dst); err != nil {
		return err
	}
	// Its blocks also lie in incoming/blocks until the fetcher tidies up, so if what follows fails, putting it
	// together again costs no transfer.
	return os.Rename(c.dataDir(o), dst)
}

// Poke makes it look again, after a snapshot was installed or the room on the disk has changed.
func (c *Fetcher) Poke() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *Fetcher) stageDir(o *offer) string { return filepath.Join(c.dir, o.Snapshot) }

// dataDir exists once the snapshot is complete.
func (c *Fetcher) dataDir(o *offer) string { return filepath.Join(c.stageDir(o), dataName) }

// Run fetches what is offered, until ctx ends.
func (c *Fetcher) Run(ctx context.Context) {
	t := time.NewTicker(tidyEvery)
	defer t.Stop()
	for {
		c.tidy()
		c.yieldDisk()
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-c.wake:
			for o := c.next(); o != nil && ctx.Err() == nil; o = c.next() {
				c.fetch(ctx, o)
			}
		}
	}
}

// next returns the offer to fetch, or nil.
func (c *Fetcher) next() *offer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.newest == nil || c.newest.same(c.ready) {
		return nil
	}
	return c.newest
}

// fetch brings o here, or gives it up.
func (c *Fetcher) fetch(ctx context.Context, o *offer) {
	if err := c.stillShort(o); err != nil {
		c.giveWay(err)
		return
	}
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	f := c.newFetch(o, cancel)
	err := f.run(running)
	if err := f.unpin(); err != nil {
		c.logger.Error("Cannot remove an old Raft snapshot", "err", err)
	}
	if cause := context.Cause(running); err != nil && errors.Is(cause, durable.ErrFull) {
		err = cause
	}
	switch {
	case err == nil:
		c.metrics.ended.WithLabelValues("ok").Inc()
		c.metrics.duration.Observe(time.Since(f.start).Seconds())
		c.finish(o)
	case ctx.Err() != nil:
	case files.IsFull(err):
		c.metrics.failures.Inc()
		c.metrics.ended.WithLabelValues("disk_full").Inc()
		c.logger.Error("No room for the catch-up: what was fetched is removed, and the next offer of the leader is taken once there is room",
			append(f.args(), "err", err)...)
		c.short = o
		c.giveWay(err)
	default:
		c.metrics.failures.Inc()
		c.metrics.ended.WithLabelValues("dropped").Inc()
		c.logger.Warn("Catch-up given up, waiting for another offer of the leader", append(f.args(), "err", err)...)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.progress = nil
		if o.same(c.newest) {
			c.newest = nil // the leader offers it again, if it still has it
		}
	}
}

func (c *Fetcher) newFetch(o *offer, cancel context.CancelCauseFunc) *fetch {
	now := time.Now()
	f := &fetch{
		Fetcher: c, offer: o, start: now, logged: now, unpin: func() error { return nil },
		status: &Progress{Snapshot: o.Snapshot, Source: o.Node, Index: o.Index, Started: now.UTC().Format(time.RFC3339)},
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress, c.cancel = f.status, cancel
	return f
}

// finish removes other staged snapshots: o has all that they have.
func (c *Fetcher) finish(o *offer) {
	c.mu.Lock()
	c.ready = o
	c.mu.Unlock()
	c.short = nil
	for _, id := range c.staged() {
		if id.String() != o.Snapshot {
			c.remove(filepath.Join(c.dir, id.String()))
		}
	}
}

// tidy removes what is of no use any more.
func (c *Fetcher) tidy() {
	index, _ := c.store.Newest()
	c.mu.Lock()
	applied, _ := c.node.Applied()
	if c.ready != nil && max(applied, index) >= c.ready.Index {
		c.ready, c.newest, c.progress = nil, nil, nil // the log was enough after all
	} else if p := c.progress; p != nil && c.newest == nil && c.ready == nil && applied >= p.Index {
		c.progress = nil // there was no room for it, and it is not needed any more
	}
	wanted := c.newest
	c.mu.Unlock()
	left := wanted != nil
	for _, id := range c.staged() {
		if id.index > max(applied, index) || wanted != nil && id.String() == wanted.Snapshot {
			left = true
			continue
		}
		c.remove(filepath.Join(c.dir, id.String()))
	}
	if !left {
		c.remove(c.dir)
	}
}

func (c *Fetcher) remove(dir string) {
	if err := os.RemoveAll(dir); err != nil {
		c.logger.Error("Cannot remove what was fetched of an old snapshot", "dir", dir, "err", err)
	}
}

// staged lists the snapshots in incoming.
func (c *Fetcher) staged() (ids []snapshotID) {
	es, err := os.ReadDir(c.dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		c.logger.Error("Cannot look at what was fetched before", "err", err)
	}
	for _, e := range es {
		if id, ok := parseSnapshotID(e.Name()); ok {
			ids = append(ids, id)
		}
	}
	return ids
}
