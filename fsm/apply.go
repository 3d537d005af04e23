// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// maxRequestIDs is the number of recent delete and import IDs that are kept to detect retries.
const maxRequestIDs = 1024

// ApplyTime returns the total time that Apply has taken since the FSM was opened.
func (f *FSM) ApplyTime() time.Duration { return time.Duration(f.local.applyTime.Load()) }

// Apply applies one log entry. It must be called from the apply goroutine, in log order.
//
// Queries may see the entry's effect immediately, but it counts as applied only after Publish.
// Rejected samples and entries are reported in the Result. An entry that cannot be applied at all
// stops the FSM; see Failed.
func (f *FSM) Apply(index, term uint64, b []byte) Result {
	if err := f.Err(); err != nil {
		return Result{Index: index, Err: err.Error()}
	}
	defer func(start time.Time) { f.local.applyTime.Add(int64(time.Since(start))) }(time.Now())
	k, p, err := entry.Open(b)
	if err != nil {
		return f.fail(index, err)
	}
	f.metrics.entries.WithLabelValues(k.String()).Inc()
	f.replicated.store.SetPosition(index)
	r := Result{Index: index}
	x, err := f.decoder.decode(k, p, &f.scratch.decodeBuf)
	if err != nil {
		return f.fail(index, err)
	}
	switch x := x.(type) {
	case *entry.Append:
		err = f.applyAppend(term, x, &r)
		if x.Replica == "" { // Deduplication may hold the histograms of a replica.
			x.Recycle()
		} else {
			x.Reset()
		}
	case entry.Delete:
		err = f.applyDelete(index, x, p)
	case entry.Clean:
		err = f.applyClean(index, string(x))
	case entry.Erase:
		f.applyErase(index, x)
	case entry.Cutoff:
		f.applyCutoff(int64(x))
	case entry.GuardedCutoff:
		f.applyGuardedCutoff(x)
	case entry.Forget:
		f.applyForget(x)
	case entry.LowerCutoff:
		err = f.lowerCutoff(index, int64(x))
	case entry.Expiry:
		err = f.applyExpiry(index, expiry.State{Policy: x.Policy}, p)
	case entry.GracePeriod:
		err = f.applyRetention(index, entry.Retention(x), p)
	case entry.Retention:
		err = f.applyRetention(index, x, p)
	case entry.Purge:
		err = f.applyPurge(index, int64(x))
	case entry.ClockBack:
		err = f.applyClockBack(index, int64(x))
	case entry.UserSnapshot:
		f.applyUserSnapshot(x, &r)
	case entry.Settings:
		err = f.applySettings(x)
	case entry.Digest:
		if !f.predatesStart(index, term) {
			f.local.digests.start(index, x)
		}
	case entry.Shipped:
		f.replicated.positions.advance(x)
	case entry.Import:
		if x.Term != 0 && x.Term != term || f.mayUndoDelete(x) {
			r.Late = true
			break
		}
		err = f.applyImport(index, x)
	}
	if err != nil {
		return f.fail(index, err)
	}
	f.replicated.terms.add(index, term, b)
	positions := make([]uint32, len(r.Refused))
	for i, x := range r.Refused {
		positions[i] = x.Pos
	}
	f.local.refusals.Add(index, r.Unknown || r.Late || r.Taken, nil, positions, r.dedup.deduplicated, r.skipped)
	f.local.releases.add(index, &r.dedup)
	f.releaseOutcomes(index)
	return r
}
