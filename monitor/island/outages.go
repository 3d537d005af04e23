// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
)

const (
	// maxOutages is the number of outages that the record keeps.
	maxOutages = 100
	// recoveryTimeout is how long after an outage the leader waits for a former island that does not
	// respond.
	recoveryTimeout = 20 * time.Second
	// maxFailover is the gap between heartbeats that is an outage in any case, because other nodes may
	// have a shorter Options.After than the leader.
	maxFailover = 30 * time.Second
	// outageMargin extends a recorded outage at both ends, because the recorded times are approximate.
	outageMargin = 15 * time.Second
)

// recordKey holds the outage record in the replicated key-value store.
var recordKey = kv.BindJSON[outageRecord](kv.IslandRecord)

// heartbeatTiming returns the interval between the leader's heartbeats, and the shortest gap
// between heartbeats that counts as an outage. That gap must not exceed Options.After, or the rule
// results of an island would be discarded. See wasFailover for the exception.
func (o *Options) heartbeatTiming() (every, outage time.Duration) {
	every = 5 * time.Second
	if o.After > 0 {
		every = min(every, o.After/3)
	}
	return every, trigger.MinOutage(o.After)
}

// outageRecord is the replicated record of the periods without a quorum. The leader updates Alive
// with every heartbeat. If it finds an old value, the cluster has had no quorum since then.
type outageRecord struct {
	Alive   time.Time `json:"alive"`
	Outages []outage  `json:"outages,omitempty"` // Oldest first.
	// RulesDue is set until the rule state has been restored from the islands of the latest outage.
	RulesDue bool `json:"rules_due,omitempty"`
	// FirstDue is the outage that set RulesDue.
	FirstDue outage `json:"first_due,omitzero"`
	// Unmerged has the outages whose samples may still be on a node.
	Unmerged []unmergedOutage `json:"unmerged,omitempty"`
}

// outage is a period without a quorum, accurate to one heartbeat interval.
type outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// timestamps returns the range of the timestamps that belong to the outage.
func (o outage) timestamps() writers.Range {
	return writers.Range{From: o.From.Add(-outageMargin).UnixMilli(), To: o.To.Add(outageMargin).UnixMilli()}
}

// recent reports whether the outage ended less than recoveryTimeout ago.
func (o outage) recent() bool {
	return time.Since(o.To).Abs() < recoveryTimeout // The end is in the future if the clock was ahead.
}

// latest returns the latest outage, or the zero value if there is none.
func (r outageRecord) latest() outage {
	if len(r.Outages) == 0 {
		return outage{}
	}
	return r.Outages[len(r.Outages)-1]
}

// latestOutages returns the latest outage, extended by those that preceded it so closely that their
// merge may not have completed.
func (r outageRecord) latestOutages() outage {
	all := r.latest()
	for _, o := range slices.Backward(r.Outages) {
		if all.From.Sub(o.To) < maxStateAge {
			all.From = o.From
		}
	}
	return all
}

// olderThan reports whether the replicated rule state is older than that of an island whose newest
// sample has the given time.
func (r outageRecord) olderThan(newest time.Time) bool {
	if r.RulesDue {
		return newest.After(r.FirstDue.From)
	}
	return newest.After(r.Alive)
}

// beat updates Alive, and adds an outage if the previous heartbeat is at least minOutage old.
func (r *outageRecord) beat(now time.Time, minOutage time.Duration) {
	if !r.Alive.IsZero() && now.Sub(r.Alive) >= minOutage {
		o := outage{r.Alive, now}
		if !r.RulesDue {
			r.RulesDue, r.FirstDue = true, o
		}
		r.Outages = append(r.Outages, o)
		r.Outages = r.Outages[max(0, len(r.Outages)-maxOutages):]
	}
	r.Alive = now
}

// readRecord returns the outage record, which is empty before the first heartbeat.
func (i *Island) readRecord() (outageRecord, error) {
	r, _, err := recordKey.Get(i.opts.FSM)
	return migrateRecord(r), err
}

// currentRecord is like readRecord, but includes an outage that the leader has yet to record.
func (i *Island) currentRecord() (outageRecord, error) {
	r, err := i.readRecord()
	_, minOutage := i.opts.heartbeatTiming()
	if i.lastShortage.Load() > r.Alive.UnixMilli() {
		minOutage = 0
	}
	r.beat(time.Now(), minOutage)
	return r, err
}

// heartbeat records that the cluster commits samples.
func (i *Island) heartbeat(ctx context.Context, term uint64, mode entry.Mode) (outageRecord, error) {
	if i.shortage() {
		i.lastShortage.Store(time.Now().UnixMilli())
		return outageRecord{}, errNotYet
	}
	_, minOutage := i.opts.heartbeatTiming()
	return i.updateRecord(ctx, term, mode, kv.Changes{}, func(r *outageRecord) {
		if i.lastShortage.Load() > r.Alive.UnixMilli() {
			minOutage = 0 // Even the shortest disk shortage has islands.
		} else if i.wasFailover(r.Alive) {
			minOutage = maxFailover
		}
		r.beat(time.Now(), minOutage)
	})
}

// wasFailover reports whether the cluster has at most replaced its leader since the given heartbeat:
// this node always had a quorum, and nobody in that quorum became an island. The quorum has then
// kept evaluating. A former leader that is cut off must discard its rule results and its failed scrapes,
// like any isolated node.
func (i *Island) wasFailover(alive time.Time) bool {
	stalled := i.mayHaveIslands() || i.lastStall.Load() > alive.UnixMilli()
	wasIsland := func(s protocol.IslandStatus) bool { return s.IsIsland() || s.Newest.After(alive) }
	return !stalled && len(peersWhere(i.opts.Cluster.Roster.Members(), wasIsland)) == 0
}

// runHeartbeats writes heartbeats until the term is over.
func (i *Island) runHeartbeats(ctx context.Context, term uint64) {
	every, _ := i.opts.heartbeatTiming()
	for timeutil.Sleep(ctx, timeutil.Until(every)); ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(every)) {
		// It shares a disk sync with the scrapes of this beat.
		_, err := i.heartbeat(ctx, term, entry.OnBeat(entry.Schedule{Gathered: time.Now().Add(entry.MaxGather)}))
		i.reportFailure(ctx, "Cannot commit a heartbeat to the outage record, will retry", err)
	}
}

// updateRecord applies update to the record, and commits the result together with changes. It fails
// if the term is over.
func (i *Island) updateRecord(
	ctx context.Context, term uint64, mode entry.Mode, changes kv.Changes, update func(*outageRecord),
) (outageRecord, error) {
	select {
	case i.updating <- struct{}{}:
		defer func() { <-i.updating }()
	case <-ctx.Done():
		return outageRecord{}, ctx.Err()
	}
	r, err := i.readRecord()
	if err != nil {
		return r, fmt.Errorf("read outage record: %w", err)
	}
	previous := r.latest()
	update(&r)
	servers := i.opts.Cluster.Roster.Servers()
	o := r.latest()
	if o.To.After(previous.To) && i.opts.After > 0 && o.To.Sub(o.From) >= max(i.opts.After, maxFailover) {
		r.Unmerged = append(r.Unmerged, unmergedOutage{o, slices.Clone(servers)})
	}
	r.forgetMerged(i.opts.Cluster.Roster.Members(), servers)
	recordKey.Set(&changes, r)
	return r, i.opts.Appendable.PutWith(ctx, term, changes, mode)
}
