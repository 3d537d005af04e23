// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"context"
	"math"
	"sync"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

var findingsKey = kv.BindJSON[findings](kv.DigestFindings)

// findings tracks the parts whose latest comparison found a mismatch or an error. It is not safe
// for concurrent use.
type findings struct {
	// Version grows with each report, and is at least the log index of the latest one.
	Version uint64   `json:"version"`
	Tables  bool     `json:"tables"`
	Ranges  rangeSet `json:"ranges"`
}

// maxFindings limits the number of tracked ranges. Beyond it, the oldest ones are merged.
const maxFindings = 64

// add updates the findings from a report. A range that is now equal is removed from the
// findings. An incomplete comparison clears nothing.
func (f *findings) add(r *protocol.DigestReport) {
	f.Version = max(f.Version+1, r.Index)
	worst := resultIfEqual(r)
	for part := -1; part < len(r.Ranges); part++ {
		bad := len(minority(r, part)) > 0 || worst == Failed
		if !bad && worst == Incomplete {
			continue
		}
		if part < 0 {
			f.Tables = bad
			continue
		}
		if bad {
			f.Ranges = f.Ranges.with(r.Ranges[part])
		} else {
			f.Ranges = f.Ranges.without(r.Ranges[part])
		}
	}
	if excess := len(f.Ranges) - maxFindings; excess > 0 {
		f.Ranges = f.Ranges.with(entry.TimeRange{Mint: f.Ranges[0].Mint, Maxt: f.Ranges[excess].Maxt})
	}
}

// expire forgets the ranges that retention has deleted.
func (f *findings) expire(cutoff int64) {
	f.Ranges = f.Ranges.within(cutoff, math.MaxInt64)
}

func (f *findings) any() bool { return f.Tables || len(f.Ranges) > 0 }

// outcomes holds the comparison results that this node has received. Safe for concurrent use.
type outcomes struct {
	fsm *fsm.FSM

	mu    sync.Mutex // Protects the fields below.
	last  *protocol.DigestStatus
	found findings // Newer than the replicated findings until a leader has stored them.
}

// add records a report. It returns true if the report is the latest one and shows that node self
// differs or cannot read its data.
func (o *outcomes) add(r *protocol.DigestReport, self string) (differing bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.refreshLocked()
	o.found.add(r)
	if o.last != nil && r.Index <= o.last.Index {
		return false
	}
	s := &protocol.DigestStatus{Index: r.Index, Time: r.Time, Result: r.Result}
	for _, d := range r.Nodes {
		if d.ID == self {
			s.Differing = d.Differs || hasFailed(d)
		}
	}
	o.last = s
	return s.Differing
}

func (o *outcomes) status() *protocol.DigestStatus {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.last
}

// findings returns the current findings, without the ranges below the retention cutoff.
func (o *outcomes) findings() findings {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.refreshLocked()
	return o.found
}

// refreshLocked adopts the replicated findings, unless this node has received a later report.
func (o *outcomes) refreshLocked() {
	stored, _, err := findingsKey.Get(o.fsm)
	if err == nil && stored.Version >= o.found.Version {
		o.found = stored
	}
	o.found.expire(o.fsm.Cutoff())
}

// storeFindings replicates the leader's findings, because no check would find them again after a
// restart if their range counts as checked. It writes nothing while there are no findings.
func (c *Comparer) storeFindings(ctx context.Context) error {
	select {
	case c.storing <- struct{}{}:
		defer func() { <-c.storing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	found := c.outcomes.findings()
	stored, _, _ := findingsKey.Get(c.FSM) // An unreadable value counts as empty.
	if found.Version == stored.Version || !found.any() && !stored.any() {
		return nil
	}
	return store(ctx, c, findingsKey, found)
}
