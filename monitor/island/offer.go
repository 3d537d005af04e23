// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

// Remote write sends the merged samples of an outage before the live ones. This file tells it when the
// outages were, and when to stop waiting for their samples.

const (
	// mergePatience is how long the live samples wait for a merge that makes no progress. It covers the
	// parts that report none, such as the sync of a block.
	mergePatience = time.Minute
	// maxMergeWait ends the wait in any case, while the log still holds the live samples.
	maxMergeWait = time.Hour
	// maxWindowAttempts is how often the work on one window counts as progress. Beyond two passes and
	// two elections, the merge is failing.
	maxWindowAttempts = 4
	// awaitInterval is short, because a slow failover looks like an outage until the next heartbeat.
	awaitInterval = 100 * time.Millisecond
)

// OnMerged registers a function that is called with each block that the merge has imported, and with
// the log index of the last delete that the block reflects. The block is deleted when the call returns.
func (i *Island) OnMerged(offer func(blockDir string, lastDelete uint64)) { i.offer.Store(&offer) }

func (i *Island) offerMerged(block string, lastDelete uint64) {
	if offer := i.offer.Load(); offer != nil {
		(*offer)(block, lastDelete)
	}
}

// mergeProgress counts the work of this node's merges. The zero value is ready to use.
type mergeProgress struct {
	tracker progress.Tracker

	// Only the running merge uses these fields.
	window   writers.Range
	attempts int
}

// steps returns a number that grows with the work.
func (p *mergeProgress) steps() int64 { return int64(p.tracker.Status().Ticks) }

// begin starts an attempt to merge a window. It returns the tracker for its work, or nil if that does
// not count.
func (p *mergeProgress) begin(mint, maxt int64) *progress.Tracker {
	window := writers.Range{From: mint, To: maxt}
	if window != p.window {
		p.window, p.attempts = window, 0
	}
	p.attempts++
	if p.attempts > maxWindowAttempts {
		return nil
	}
	return &p.tracker
}

// recordCache holds the decoded outage record, because remote write needs it for most log entries. The
// zero value is ready to use. Safe for concurrent use.
type recordCache struct {
	mu      sync.Mutex // Protects the fields below.
	encoded []byte
	alive   time.Time
	outages []writers.Range
}

// recordedOutages returns the last heartbeat and the outages before it.
func (i *Island) recordedOutages() (alive time.Time, outages []writers.Range) {
	c := &i.recordCache
	c.mu.Lock()
	defer c.mu.Unlock()
	encoded := i.opts.FSM.Value(recordKey.Name())
	if !bytes.Equal(encoded, c.encoded) {
		r, _ := i.readRecord() // The heartbeats report a record that cannot be decoded.
		c.encoded, c.alive, c.outages = encoded, r.Alive, nil
		for _, o := range r.Outages {
			c.outages = append(c.outages, writers.Range{From: o.From.UnixMilli(), To: o.To.UnixMilli()})
		}
	}
	return c.alive, slices.Clip(c.outages)
}

// Outages returns the periods in which the cluster committed no samples, from one heartbeat to the next
// and oldest first. The last one may not be recorded yet, and may then prove to be a mere failover. A
// disk shortage is included once it is over. The caller must not modify the result.
func (i *Island) Outages() []writers.Range {
	alive, outages := i.recordedOutages()
	_, minOutage := i.opts.heartbeatTiming()
	hasGap := time.Since(alive) >= minOutage || i.lastShortage.Load() > alive.UnixMilli()
	if hasGap && !alive.IsZero() && !i.shortage() {
		outages = append(outages, writers.Range{From: alive.UnixMilli(), To: time.Now().UnixMilli()})
	}
	return outages
}

// AwaitMerges waits until the former islands have merged their samples of a result of Outages, or have
// stopped making progress. It returns false if the outage was a mere failover, or if ctx is done.
func (i *Island) AwaitMerges(ctx context.Context, outage writers.Range) (wasOutage bool) {
	start := time.Now()
	lastProgress, steps := start, map[string]int64{}
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, awaitInterval) {
		alive, recorded := i.recordedOutages()
		awaitsHeartbeat := alive.UnixMilli() == outage.From
		if !awaitsHeartbeat && !slices.ContainsFunc(recorded, func(o writers.Range) bool { return o.From == outage.From }) {
			return false
		}
		members := i.opts.Cluster.Roster.Members()
		for _, p := range peersWhere(members, protocol.IslandStatus.MayHaveSamples) {
			if p.MergeSteps != steps[p.id] || i.shortage() { // During a shortage, there are no live samples.
				lastProgress, steps[p.id] = time.Now(), p.MergeSteps
			}
		}
		// After a shorter outage, an absent node is usually a leader that has failed.
		isLong := outage.To-outage.From >= maxFailover.Milliseconds()
		awaitsAbsent := isLong && len(members) < len(i.opts.Cluster.Roster.Servers()) && time.Since(start) < recoveryTimeout
		switch {
		case !awaitsHeartbeat && !awaitsAbsent && haveMerged(members):
			return true
		case time.Since(lastProgress) >= mergePatience, time.Since(start) >= maxMergeWait:
			i.logger.Warn("Resuming remote write before the end of the island merge; endpoints need an out-of-order window for the rest of the outage",
				"waited", time.Since(start).Round(time.Second))
			return true
		}
	}
	return false
}

// haveMerged reports whether none of the members has samples of an outage left.
func haveMerged(members []cluster.Member) bool {
	finished := peersWhere(members, func(s protocol.IslandStatus) bool { return !s.MayHaveSamples() })
	return len(finished) == len(members) && !slices.ContainsFunc(members, awaitsReport)
}
