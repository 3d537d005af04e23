// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage"
)

// localVerdict is a sample that was accepted or rejected based on this node's state. The node may
// be behind the log, so Commit has to confirm the verdict.
type localVerdict struct {
	labels labels.Labels
	s      *seriestable.Series // Nil if the series was not in the local table.
	x      storage.Sample
	r      Reason // Accepted means that the sample is an exact retry.
}

// precheck reports whether the local state already determines the result for x, in which case x
// stays out of the log. A flood of retries thus costs this node some lookups and the other nodes
// nothing.
func (b *Batch) precheck(x storage.Sample) bool {
	switch {
	case b.curInvalid, (x.H != nil || x.FH != nil) && !isStorableHistogram(x):
		b.Reject(x.T, Invalid)
		return true
	case b.entry.Replica != "" && b.cur != nil:
		return false // Deduplication happens only when the entry is applied.
	case x.T < b.f.lowestValidTime():
		r := TooOld
		if x.T >= b.f.replicated.store.Cutoff() && b.isStored(x) {
			r = Accepted // An exact retry.
		}
		b.decideLocally(x, r)
		return true
	case b.cur == nil:
		if !b.overLimit() {
			return false
		}
		if b.createsSeries(x) {
			b.recordRejection()
		}
		b.decideLocally(x, TooManySeries)
		return true
	case x.T > b.cur.LastT().Load():
		return false
	}
	return b.precheckOld(x)
}

// isStorableHistogram also checks the size of x, because a sample cannot be split.
func isStorableHistogram(x storage.Sample) bool {
	return x.Valid() && x.Computable() && entry.DecodedBytes(x) <= entry.MaxDecodedBytes
}

// createsSeries reports whether x would create its series. If not, the series limit does not reject
// it.
func (b *Batch) createsSeries(x storage.Sample) bool {
	return !x.IsStale() || b.f.storesLoneMarkers(&b.entry)
}

// isStored reports whether this node already stores exactly this sample.
func (b *Batch) isStored(x storage.Sample) bool {
	old, found, err := b.f.replicated.store.Lookup(nil, b.Labels(), x.T)
	return err == nil && found && old.Same(x)
}

// precheckOld is precheck for a sample that is not newer than its series' newest sample. If the
// lookup meets corruption, Commit fails, because the same lookup would stop this node's Apply.
func (b *Batch) precheckOld(x storage.Sample) bool {
	old, found, err := b.f.replicated.store.LookupWith(&b.gap, nil, b.cur.Labels, x.T)
	switch {
	case errors.Is(err, durable.ErrCorrupt):
		b.corruption = err
	case err != nil:
		return false
	case found && old.Same(x):
		b.decideLocally(x, Accepted)
	case found:
		b.decideLocally(x, Duplicate)
	default:
		if b.f.replicated.settings.Load().OutOfOrderWindow == 0 {
			// The sample still goes to the log, because another writer may have sent the same one,
			// which would make this one a retry.
			b.verdict = OutOfOrder
		}
		return false
	}
	return true
}

// decideLocally keeps x out of the log, unless Commit finds that the verdict r no longer holds.
func (b *Batch) decideLocally(x storage.Sample, r Reason) {
	b.verdict = r
	b.localVerdicts = append(b.localVerdicts, localVerdict{b.Labels(), b.cur, x, r})
}

// confirmVerdicts catches up with the log and then finalizes the local verdicts. Samples whose
// verdict may have changed are added to the entry instead. Start samples depend on this node's state
// too, and Apply would store one out of order.
func (b *Batch) confirmVerdicts(ctx context.Context, p Proposer) error {
	if len(b.localVerdicts) == 0 && !b.hasStartSamples() {
		return nil
	}
	index, err := p.ReadIndex(ctx)
	if err != nil {
		return fmt.Errorf("get read index to confirm local sample verdicts: %w", err)
	}
	wait, cancel := context.WithTimeout(ctx, maxCatchUp)
	defer cancel()
	err = b.f.Wait(wait, index)
	behind := errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil
	if err != nil && !behind {
		return err
	}
	if b.SlotTaken() {
		return nil
	}
	if !behind {
		b.out.Index = index
	}
	kept, minValidTime := b.f.local.erasures.Load() == b.erasuresAtStart, b.f.lowestValidTime()
	for _, d := range b.localVerdicts {
		switch {
		case d.r == TooManySeries:
			b.confirmOverLimit(d, behind)
		case behind, d.r == TooOld && d.x.T >= minValidTime, d.r != TooOld && !kept:
			b.deferToLog(d)
		case d.r == Accepted:
			b.f.metrics.predecided.WithLabelValues("retry").Inc()
			b.count(d.x, 1)
		default:
			b.f.metrics.predecided.WithLabelValues(d.r.String()).Inc()
			b.reject(d.labels, d.x.T, d.r)
		}
	}
	return nil
}

// deferToLog adds a sample to the entry, so that Apply decides on it.
func (b *Batch) deferToLog(d localVerdict) {
	if d.s != nil {
		b.entry.Known.Add(chunks.HeadSeriesRef(d.s.ID), d.x)
	} else {
		b.entry.Fresh.Add(chunks.HeadSeriesRef(b.addFresh(b.f.replicated.table.Load().Hash(d.labels), d.labels)), d.x)
	}
}

// confirmOverLimit rejects a sample that exceeded the series limit, unless catching up has shown
// that the series already exists.
func (b *Batch) confirmOverLimit(d localVerdict, behind bool) {
	d.s = b.f.replicated.table.Load().ByLabels(d.labels)
	switch {
	case d.s != nil:
		b.known = append(b.known, d.s)
		b.deferToLog(d)
	case behind:
		b.behind = true
	case !b.createsSeries(d.x):
		b.count(d.x, 1)
	default:
		b.f.metrics.predecided.WithLabelValues(d.r.String()).Inc()
		b.reject(d.labels, d.x.T, d.r)
	}
}
