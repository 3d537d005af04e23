// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/kv"
)

// maxOutages is the number of outages that the record keeps.
const maxOutages = 100

// recordKey holds the outage record in the replicated key-value store.
var recordKey = kv.BindJSON[outageRecord](kv.IslandRecord)

// heartbeatTiming returns the interval between the leader's heartbeats, and the shortest gap
// between heartbeats that counts as an outage. That gap must not exceed Options.After, or samples
// collected in island mode would be discarded. It must be longer than a leader failover.
func (o *Options) heartbeatTiming() (every, outage time.Duration) {
	every, outage = 5*time.Second, 10*time.Second
	if o.After > 0 {
		every, outage = min(every, o.After/3), min(outage, o.After)
	}
	return every, outage
}

// outageRecord is the replicated record of the periods without a quorum. The leader updates Alive
// with every heartbeat. If it finds an old value, the cluster has had no quorum since then.
type outageRecord struct {
	Alive   time.Time `json:"alive"`
	Outages []outage  `json:"outages,omitempty"` // Oldest first.
	// RulesDue is set until the rule state has been restored from the islands of the latest outage.
	RulesDue bool `json:"rules_due,omitempty"`
}

// outage is a period without a quorum, accurate to one heartbeat interval.
type outage struct {
	From time.Time `json:"from"`
	To   time.Time `json:"to"`
}

// olderThan reports whether the replicated rule state is older than that of an island whose newest
// sample has the given time.
func (r outageRecord) olderThan(newest time.Time) bool {
	if r.RulesDue {
		return newest.After(r.Outages[len(r.Outages)-1].From)
	}
	return newest.After(r.Alive)
}

// recentOutage reports whether the latest outage ended so recently that rule evaluation is still
// waiting for the recovery.
func (r outageRecord) recentOutage() bool {
	// The end is in the future if the clock was ahead.
	return len(r.Outages) > 0 && time.Since(r.Outages[len(r.Outages)-1].To).Abs() < recoveryTimeout
}

// readRecord returns the outage record, which is empty before the first heartbeat.
func (i *Island) readRecord() (outageRecord, error) {
	r, _, err := recordKey.Get(i.opts.FSM)
	return r, err
}

// heartbeat updates the time in the record, and adds an outage if the previous heartbeat is too
// old.
func (i *Island) heartbeat(term context.Context) (outageRecord, error) {
	_, minOutage := i.opts.heartbeatTiming()
	return i.updateRecord(term, kv.Changes{}, func(r *outageRecord) {
		now := time.Now()
		if !r.Alive.IsZero() && now.Sub(r.Alive) >= minOutage {
			r.Outages = append(r.Outages, outage{r.Alive, now})
			r.Outages = r.Outages[max(0, len(r.Outages)-maxOutages):]
			r.RulesDue = true
		}
		r.Alive = now
	})
}

// updateRecord applies update to the record, and commits the result together with changes. It fails
// if the term is over.
func (i *Island) updateRecord(term context.Context, changes kv.Changes, update func(*outageRecord)) (outageRecord, error) {
	i.recordMu.Lock()
	defer i.recordMu.Unlock()
	r, err := i.readRecord()
	if err != nil {
		return r, fmt.Errorf("read outage record: %w", err)
	}
	update(&r)
	recordKey.Set(&changes, r)
	return r, i.opts.Appendable.Put(term, cluster.TermOf(term), changes)
}
