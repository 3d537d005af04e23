// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

const (
	// minPause batches the first uses of a dashboard's metrics. maxPause limits the backoff.
	minPause, maxPause = 50 * time.Millisecond, 8 * time.Second
	startPollInterval  = 250 * time.Millisecond
	sweepInterval      = 5 * time.Minute
	replicateTimeout   = time.Minute
	keysPerEntry       = 2000
)

// Run looks up patterns and commits uses until ctx is canceled. It retries after a failure, so the
// uses during a loss of quorum are committed afterwards. The two loops are separate, so that slow
// lookups cannot delay commits.
func (t *Tracker) Run(ctx context.Context) {
	var lookups sync.WaitGroup
	lookups.Go(func() { t.repeat(ctx, t.lookupDue, t.lookUp) })
	t.repeat(ctx, t.commitDue, t.replicate)
	lookups.Wait()
}

// repeat calls step after each signal and each failure, and with sweepDue once per sweepInterval.
func (t *Tracker) repeat(ctx context.Context, due signal, step func(ctx context.Context, sweepDue bool) error) {
	sweeps := time.NewTicker(sweepInterval)
	defer sweeps.Stop()
	pause, sweepDue := minPause, false
	for {
		err := step(ctx, sweepDue)
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			pause, sweepDue = minPause, false
		default:
			if pause == minPause {
				t.opts.Logger.Warn("Failed to replicate metric usage; will retry", "err", err)
			}
			t.failures.Inc()
			pause = min(2*pause, maxPause)
			due.send()
		}
		var poll <-chan time.Time
		if !kv.UsageSince.Exists(t.opts.State) {
			poll = time.After(startPollInterval)
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		select {
		case <-due:
		case <-poll:
		case <-sweeps.C:
			sweepDue = true
		case <-ctx.Done():
			return
		}
	}
}

func (t *Tracker) lookUp(ctx context.Context, sweepDue bool) error {
	err := t.resolve(ctx, sweepDue)
	if sweepDue {
		t.mu.Lock()
		t.dropResolvedLocked()
		t.mu.Unlock()
	}
	return err
}

func (t *Tracker) replicate(ctx context.Context, sweepDue bool) error {
	ctx, cancel := context.WithTimeout(ctx, replicateTimeout)
	defer cancel()
	err := errors.Join(t.commitStart(ctx), t.commit(ctx, (*use).isDue))
	if sweepDue {
		err = errors.Join(err, t.sweep(ctx), t.evict(ctx))
	}
	return err
}

// Flush commits the exact time of all recent uses, for a shutdown. It starts with the known names,
// because the lookups may not finish in time.
func (t *Tracker) Flush(ctx context.Context) error {
	isNewer := func(u *use) bool { return u.last > u.committed }
	if err := t.commit(ctx, isNewer); err != nil {
		return err
	}
	return errors.Join(t.resolve(ctx, true), t.commit(ctx, isNewer))
}

// catchUp waits until the local state has all committed entries.
func (t *Tracker) catchUp(ctx context.Context) error {
	index, err := t.opts.Requests.ReadIndex(ctx)
	if err != nil {
		return err
	}
	return t.opts.State.Wait(ctx, index)
}

// commitStart sets kv.UsageSince if this node is the leader and no earlier leader has set it.
func (t *Tracker) commitStart(ctx context.Context) error {
	c := t.opts.Requests
	isDue := !kv.UsageSince.Exists(t.opts.State) && t.opts.Roster.IsLeader()
	if !isDue {
		return nil
	}
	if err := t.catchUp(ctx); err != nil || kv.UsageSince.Exists(t.opts.State) {
		return err
	}
	var changes kv.Changes
	kv.UsageSince.Set(&changes, t.now())
	return c.Put(ctx, kv.Unfenced, changes)
}

// committed returns the committed use of key, or 0. An undecodable value is thus overwritten.
func (t *Tracker) committed(key string) int64 {
	at, _, _ := kv.MetricUses.Get(t.opts.State, key)
	return at
}

// copyRecent returns the last use of the recent keys for which include is true.
func (t *Tracker) copyRecent(include func(*use) bool) map[string]int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	uses := map[string]int64{}
	for key, u := range t.recent {
		if include(u) {
			uses[key] = u.last
		}
	}
	return uses
}

// commit writes the uses for which isDue is true, and still is after the writes of other nodes.
func (t *Tracker) commit(ctx context.Context, isDue func(*use) bool) error {
	due := t.copyRecent(isDue)
	for keys := range slices.Chunk(slices.Collect(maps.Keys(due)), keysPerEntry) {
		if err := t.catchUp(ctx); err != nil {
			return err
		}
		var changes kv.Changes
		committed := make([]int64, len(keys))
		for i, key := range keys {
			committed[i] = t.committed(key)
			if isDue(&use{last: due[key], committed: committed[i]}) {
				committed[i] = due[key]
				kv.MetricUses.Set(&changes, key, due[key])
			}
		}
		if err := t.opts.Requests.Put(ctx, kv.Unfenced, changes); err != nil {
			return err
		}
		t.mu.Lock()
		for i, key := range keys {
			if u := t.recent[key]; u != nil {
				u.committed = committed[i]
			}
		}
		t.mu.Unlock()
	}
	return nil
}

// sweep frees the memory of idle metrics, once the exact time of their last use is committed. It
// reads that time back, because a concurrent commit of another node may have replaced it with an
// older one.
func (t *Tracker) sweep(ctx context.Context) error {
	idleBefore := t.now() - resolution
	isIdle := func(u *use) bool { return u.last < idleBefore }
	for key := range t.copyRecent(isIdle) {
		committed := t.committed(key)
		t.mu.Lock()
		u := t.recent[key]
		u.committed = committed
		if u.last <= committed {
			delete(t.recent, key)
			t.recentBytes -= entryBytes(key)
		}
		t.mu.Unlock()
	}
	return t.commit(ctx, func(u *use) bool { return isIdle(u) && u.last > u.committed })
}

// evict makes the leader delete the oldest committed uses beyond the size limit. The same entry
// raises the time of discardedKey, so that no report claims to cover the deleted uses.
func (t *Tracker) evict(ctx context.Context) error {
	if !t.opts.Roster.IsLeader() {
		return nil
	}
	uses := slices.DeleteFunc(kv.MetricUses.List(t.opts.State), func(u kv.Item[int64]) bool { return u.ID == discardedKey })
	slices.SortFunc(uses, func(a, b kv.Item[int64]) int { return cmp.Compare(b.Value, a.Value) })
	evicted := beyondSizeLimit(uses, t.maxBytes)
	for batch := range slices.Chunk(evicted, keysPerEntry) {
		var changes kv.Changes
		for _, u := range batch {
			kv.MetricUses.Delete(&changes, u.ID)
		}
		kv.MetricUses.Set(&changes, discardedKey, max(evicted[0].Value, t.committed(discardedKey)))
		if err := t.opts.Requests.Put(ctx, kv.Unfenced, changes); err != nil {
			return err
		}
	}
	return nil
}

// beyondSizeLimit returns the first use that does not fit into maxBytes, and all older ones.
func beyondSizeLimit(newestFirst []kv.Item[int64], maxBytes int) []kv.Item[int64] {
	total := 0
	for i, u := range newestFirst {
		total += entryBytes(u.ID)
		if total > maxBytes {
			return newestFirst[i:]
		}
	}
	return nil
}
