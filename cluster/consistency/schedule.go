// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

const (
	// minSampleAge is the minimum age of checked samples. Without an out-of-order window, older ones
	// can no longer be appended.
	minSampleAge = time.Hour
	// backlogInterval limits the interval while the previous check has left a backlog. A check does
	// bounded work, so a long interval could not keep up with the new samples.
	backlogInterval = time.Hour
	// startDelay gives the other members time to come back after a restart of the cluster.
	startDelay = 5 * time.Minute
)

// schedule is the leader task that keeps the progress up to date and starts the periodic checks.
func (c *Comparer) schedule(ctx context.Context) error {
	if err := c.storeFindings(ctx); err != nil {
		return err
	}
	if !c.isScheduled() {
		return nil
	}
	p := c.progress()
	before := p.Checked
	// In this order, the edits include all up to the index, and the blocks reflect the edits.
	index, _ := c.FSM.Applied()
	edits := c.FSM.EditsSince(p.Index)
	data := c.localData()
	p.invalidate(edits, data)
	p.Index = index
	if p.isDue(time.Now(), c.started, c.Interval) {
		return c.check(ctx, p, data)
	}
	// Record edits promptly, because a node that restores a snapshot no longer knows their ranges.
	hasNewEdits := len(edits) > 0 && len(before) > 0
	if hasNewEdits || !slices.Equal(before, p.Checked) {
		return store(ctx, c, progressKey, p)
	}
	return nil
}

func (c *Comparer) isScheduled() bool { return c.Interval > 0 && len(c.Cluster.Roster.Servers()) > 1 }

// isDue reports whether a leader that is running since nodeStart should start a check.
func (p *checkState) isDue(now, nodeStart time.Time, interval time.Duration) bool {
	uptime := now.Sub(nodeStart)
	if p.Started.IsZero() {
		return uptime >= interval
	}
	if p.Behind {
		interval = min(interval, backlogInterval)
	}
	// The clock of the previous leader may have been far ahead.
	return now.Sub(p.Started).Abs() >= interval && uptime >= min(interval, startDelay)
}

// check runs one scheduled check. It records the start first, so that a check which loses its
// leader counts as unfinished and is not repeated at once.
func (c *Comparer) check(ctx context.Context, p checkState, data localData) error {
	ranges := p.next(data, c.outcomes.findings().Ranges)
	p.Started, p.Behind = time.Now().UTC(), len(p.backlog(data).without(ranges...)) > 0
	p.Unfinished++
	if err := store(ctx, c, progressKey, p); err != nil {
		return err
	}
	r, err := c.digest(ctx, ranges, onSchedule)
	if err != nil || r.Result == Incomplete {
		return err
	}
	p.Unfinished = 0
	if r.Result == Equal {
		p.Checked = p.Checked.with(ranges...).within(data.settled.Mint, data.settled.Maxt)
	}
	return store(ctx, c, progressKey, p)
}

// progress returns the replicated progress. If that is unreadable, the check starts over.
func (c *Comparer) progress() checkState {
	p, _, err := progressKey.Get(c.FSM)
	if err != nil {
		return checkState{}
	}
	return p
}

func (c *Comparer) localData() localData {
	start := max(c.FSM.Storage().StartTime(), c.FSM.Cutoff())
	window := max(c.FSM.Settings().OutOfOrderWindow, minSampleAge).Milliseconds()
	horizon := max(c.FSM.MaxTime(), math.MinInt64+window) - window
	settled := entry.TimeRange{Mint: partitionStart(start), Maxt: partitionStart(horizon) - 1}
	return localData{settled: settled, blocks: c.FSM.Storage().BlockMetas()}
}

func (c *Comparer) backlogSeconds() (total float64) {
	var backlog rangeSet
	if c.isScheduled() {
		p := c.progress()
		backlog = p.backlog(c.localData())
	}
	if unchecked, ok := c.FSM.Unchecked(); ok {
		backlog = backlog.with(unchecked)
	}
	for _, x := range backlog {
		total += float64(x.Maxt-x.Mint+1) / 1000
	}
	return total
}

// store writes a replicated value. It fails unless this node is the leader.
func store[T any](ctx context.Context, c *Comparer, key kv.Key[T], value T) error {
	var changes kv.Changes
	key.Set(&changes, value)
	if err := c.Cluster.Requests.PutAsLeader(ctx, changes); err != nil {
		return fmt.Errorf("write %s: %w", key.Name(), err)
	}
	return nil
}
