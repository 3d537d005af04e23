// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// A follower that is too far behind to replicate from the log downloads only the blocks that it
// lacks. The leader's InstallSnapshot RPC carries an offer (see offer.go). The follower's Fetcher
// downloads the missing blocks from the offering node and combines them with local blocks. When the
// leader retries InstallSnapshot, the snapshot is installed with a rename.
//
// Downloads are staged in <Dir>/snapshots-raft/incoming and survive restarts:
//
//	<snapshot>/offer    the encoded offer
//	<snapshot>/state    the snapshot's state file
//	<snapshot>/data/    the assembled snapshot, whose files are verified; see also partial.go
//	blocks/<ULID>/...   downloaded files; blocks are immutable, so other offers can reuse them
//	<file>.<crc>.part   a partially downloaded file
const (
	incomingName = "incoming"
	offerName    = "offer"
)

const (
	// stallTimeout is how long a fetch keeps retrying without progress before it is abandoned in
	// favor of the newest offer.
	stallTimeout = 30 * time.Second
	// cleanupInterval is how often the Fetcher deletes downloads that are no longer needed.
	cleanupInterval = 10 * time.Second
)

// Node is the local node, as seen by the Fetcher.
type Node interface {
	RebuildTarget
	// Applied returns the index and term of the last applied entry.
	Applied() (index, term uint64)
	// Snapshot takes a local snapshot, if possible.
	Snapshot(ctx context.Context) error
	// Full returns an error that wraps durable.ErrDiskFull while the disk is too full for the node
	// to write.
	Full() error
}

// Fetcher downloads snapshots from other nodes, one at a time. A fetch continues as long as it
// makes progress, even if a newer offer arrives, because its result can serve as the base of the
// next fetch.
type Fetcher struct {
	node     Node
	from     transport.Streamer
	store    *Store
	dir      string
	logger   *slog.Logger
	metrics  *metrics
	wake     chan struct{} // Signaled when there is a new offer or other change.
	tooLarge *offer        // Last offer that did not fit on disk. Used only by Run.
	// suspectsBase is set after an assembly has failed on the content of a file. Used only by Run.
	suspectsBase bool
	newerOffers  int                   // See maxNewerOffers. Used only by Run.
	leased       atomic.Pointer[offer] // The offer of the latest fetch, unless that has failed.

	mu       sync.Mutex                // Protects the fields below.
	cancel   context.CancelCauseFunc   // Cancels the running fetch.
	newest   *offer                    // Latest offer, or nil if there is nothing to fetch.
	ready    *offer                    // Fetched offer that is waiting for the leader to retry.
	progress *protocol.CatchUpProgress // Progress of the running or ready fetch.
	tracker  *progress.Tracker         // Tracks the latest fetch.
}

// NewFetcher returns a Fetcher and registers it to receive the offers sent to s. It must be called
// before Raft starts. The caller must then call Run.
func NewFetcher(s *Store, n Node, from transport.Streamer, reg prometheus.Registerer) *Fetcher {
	c := &Fetcher{
		node: n, from: from, store: s, dir: filepath.Join(s.dir, incomingName),
		logger: s.logger, wake: make(chan struct{}, 1),
	}
	c.metrics = newMetrics(reg, c)
	s.onOffer = c.receive
	return c
}

// receive is the store's receiveFunc. It runs on Raft's main loop and must not block.
func (c *Fetcher) receive(o *offer, dst string) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.Wake()
	index, term := c.node.Applied()
	installed := c.store.find(o.Index, o.Term) != "" && index == o.manifest.Index && term == o.manifest.Term
	if !installed && !o.same(c.ready) {
		c.newest = o
		return fmt.Errorf("%w: %s of node %s", ErrFetching, o.Snapshot, o.Node)
	}
	failpoint.Point(failpoint.CatchUpBeforeCommit)
	c.newest, c.ready = nil, nil
	// Keep the progress of a different, running fetch.
	if p := c.progress; p != nil && p.Snapshot == o.Snapshot {
		c.progress = nil
	}
	if installed {
		return errInstalled
	}
	if err := os.Remove(dst); err != nil {
		return err
	}
	// The blocks also remain in incoming/blocks until the next cleanup, so if the installation
	// fails, the snapshot can be reassembled without another download.
	return durable.Rename(c.dataDir(o), dst)
}

// Wake wakes the Fetcher. It is called after a snapshot is installed or free disk space changes.
func (c *Fetcher) Wake() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *Fetcher) stageDir(o *offer) string { return filepath.Join(c.dir, o.Snapshot) }

// dataDir returns the directory of the assembled snapshot. It is complete if the offer is
// Fetcher.ready.
func (c *Fetcher) dataDir(o *offer) string { return filepath.Join(c.stageDir(o), dataName) }

// Run fetches offered snapshots until ctx is done.
func (c *Fetcher) Run(ctx context.Context) {
	var renewal sync.WaitGroup
	defer renewal.Wait()
	renewal.Go(func() { c.renewLease(ctx) })
	t := time.NewTicker(cleanupInterval)
	defer t.Stop()
	for {
		c.cleanup()
		c.discardIfDiskFull()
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

// fetch downloads o and records the outcome.
func (c *Fetcher) fetch(ctx context.Context, o *offer) {
	if err := c.checkStillTooLarge(o); err != nil {
		c.rejectTooLarge(o, err)
		return
	}
	running, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	running, tracker := progress.Track(running)
	f := c.newFetch(o, cancel, tracker)
	c.leased.Store(o)
	err := f.run(running)
	if err != nil && ctx.Err() == nil {
		c.endLease(ctx)
	}
	if err := f.unpin(); err != nil {
		c.logger.Error("Failed to remove old Raft snapshot", "err", err)
	}
	if cause := context.Cause(running); err != nil && errors.Is(cause, durable.ErrDiskFull) {
		err = cause
	}
	switch {
	case err == nil:
		c.metrics.completed.WithLabelValues("ok").Inc()
		c.metrics.duration.Observe(time.Since(f.start).Seconds())
		c.finish(o)
	case ctx.Err() != nil:
	case errors.Is(err, errOfferTooOld):
		c.logger.Info("Waiting for the leader's next offer, with which the intact local blocks can be kept", f.logAttrs()...)
		c.abandon(o)
	case transport.IsFull(err):
		c.metrics.failures.Inc()
		c.metrics.completed.WithLabelValues("disk_full").Inc()
		c.logger.Error("Not enough disk space for snapshot; deleted the partial download, will retry when space is available",
			append(f.logAttrs(), "err", err)...)
		c.rejectTooLarge(o, err)
	default:
		c.metrics.failures.Inc()
		c.metrics.completed.WithLabelValues("dropped").Inc()
		c.logger.Warn("Snapshot download abandoned; waiting for the leader's next offer", append(f.logAttrs(), "err", err)...)
		c.abandon(o)
	}
}

func (c *Fetcher) abandon(o *offer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress = nil
	if o.same(c.newest) {
		c.newest = nil // The leader will offer it again if it still has it.
	}
}

func (c *Fetcher) newFetch(o *offer, cancel context.CancelCauseFunc, tracker *progress.Tracker) *fetch {
	now := time.Now()
	f := &fetch{
		Fetcher: c, offer: o, start: now, logged: now, unpin: func() error { return nil }, lost: map[ulid.ULID]error{},
		status: &protocol.CatchUpProgress{Snapshot: o.Snapshot, Source: o.Node, Index: o.Index, Started: now.UTC().Format(time.RFC3339)},
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.progress, c.cancel, c.tracker = f.status, cancel, tracker
	return f
}

// finish marks o as ready and removes the other staged snapshots, which o supersedes.
func (c *Fetcher) finish(o *offer) {
	c.mu.Lock()
	c.ready = o
	c.mu.Unlock()
	c.tooLarge, c.newerOffers = nil, 0
	c.removeStagedExcept(o)
}

func (c *Fetcher) removeStagedExcept(o *offer) {
	for _, id := range c.staged() {
		if id.String() != o.Snapshot {
			c.remove(filepath.Join(c.dir, id.String()))
		}
	}
}

// cleanup removes downloads that are no longer needed.
func (c *Fetcher) cleanup() {
	index, _ := c.store.Newest()
	c.mu.Lock()
	applied, _ := c.node.Applied()
	reached := max(applied, index)
	readyIsObsolete := c.ready != nil && reached >= c.ready.Index
	abandoned := c.progress != nil && c.newest == nil && c.ready == nil
	if readyIsObsolete {
		c.ready, c.newest, c.progress = nil, nil, nil // The node caught up from the log after all.
	} else if abandoned && applied >= c.progress.Index {
		c.progress = nil // The snapshot did not fit and is no longer needed.
	}
	wanted := c.newest
	c.mu.Unlock()
	left := wanted != nil
	for _, id := range c.staged() {
		isAhead := id.index > reached
		isWanted := wanted != nil && id.String() == wanted.Snapshot
		if isAhead || isWanted {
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
		c.logger.Error("Failed to remove obsolete snapshot download", "dir", dir, "err", err)
	}
}

// staged returns the IDs of the snapshots in the incoming directory.
func (c *Fetcher) staged() (ids []snapshotID) {
	es, err := os.ReadDir(c.dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		c.logger.Error("Failed to list snapshot downloads", "err", err)
	}
	for _, e := range es {
		if id, ok := parseSnapshotID(e.Name()); ok {
			ids = append(ids, id)
		}
	}
	return ids
}
