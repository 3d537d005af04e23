// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"iter"
	"math"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/fairshare"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// Batch collects the samples of one write request and commits them to the log. Callers select a
// series with Series or one of the SeriesBy methods, which makes it the current series, and then
// add its samples.
//
// A Batch is obtained from NewBatch and must be returned with Release. It is not safe for
// concurrent use.
type Batch struct {
	f     *FSM
	entry entry.Append

	predictor  int                 // Index into seriestable.Series.After that predicts the next series.
	cur        *seriestable.Series // The current series, or nil if it is not in the local table.
	curLabels  labels.Labels       // Labels of the current series if cur is nil.
	curHash    uint64              // Hash of curLabels.
	curFresh   int                 // Index of curLabels in entry.Series, or -1.
	reserved   bool                // The current series may exceed the limit; see UseSeriesReserve.
	curCause   fairshare.Cause     // Why the series limit has rejected the current series, if it has.
	curInvalid bool                // The labels of the current series cannot be stored.

	known   []*seriestable.Series // Series that the entry refers to by ID.
	defined []record.RefSeries    // New series whose IDs Commit has learned.
	symbols []uint64              // Hashes of the strings added by Symbol.
	fresh   map[freshKey]int      // Indexes in entry.Series.

	// The result of labelsByID, and how many elements of known and defined it covers.
	names                    map[uint64]labels.Labels
	namedKnown, namedDefined int

	denial denial
	offer  entry.Mode // See OfferToWait.

	gap storage.Gap // For precheckOld. A sample that it misses is found when the entry is applied.

	reservation *reservation // Counts entry.Series against the series limit. It may be nil.
	rejection   limitRejection
	offender    *Offender // The offender that was last recorded, or nil.

	// The arguments of the last call of Metadata.
	lastFamily   []byte
	lastMetadata metadata.Metadata

	localVerdicts   []localVerdict
	corruption      error  // The error of a lookup that has met a corrupt block.
	keepStarts      bool   // Start timestamps are stored.
	markMissing     bool   // See MarkMissingSeries.
	erasuresAtStart uint64 // Value of localState.erasures when the batch was created.
	behind          bool   // New series were dropped that the cluster may already have.
	verdict         Reason // Result of the last Add or Reject.
	tally
}

// maxPooledSeries is the number of new series for which a released batch keeps its buffers. A target
// needs them only for its first scrape, and no consumer reports the memory of the pool, so larger
// ones would lower the series limit just when many targets are starting.
const maxPooledSeries = 2048

// NewBatch returns an empty batch. It drops the samples that the current deny rules match.
func (f *FSM) NewBatch() *Batch {
	b := f.local.batches.Get().(*Batch)
	b.f, b.erasuresAtStart = f, f.local.erasures.Load()
	b.keepStarts = f.opts.StartTimestamps
	b.denial.begin(f.DenyRules())
	return b
}

// Release returns the batch to a pool. The batch must not be used afterwards.
func (b *Batch) Release() {
	if b.reservation != nil {
		b.f.local.limiter.pending.releaseAt(b.reservation, b.out.Index)
	}
	if len(b.entry.Series) > maxPooledSeries {
		b.entry.Series, b.entry.Fresh, b.fresh = nil, entry.Samples{}, nil
	}
	b.entry.Reset()
	clear(b.known)
	clear(b.fresh)
	clear(b.localVerdicts)
	clear(b.synthetic)
	clear(b.repeats)
	f := b.f
	*b = Batch{
		entry: b.entry, known: entry.Reuse(b.known), symbols: entry.Reuse(b.symbols), lastFamily: b.lastFamily[:0], fresh: b.fresh,
		localVerdicts: entry.Reuse(b.localVerdicts), tally: tally{synthetic: entry.Reuse(b.synthetic), repeats: entry.Reuse(b.repeats)},
	}
	f.local.batches.Put(b)
}

// Add adds a sample to the current series. The batch takes ownership of a histogram.
func (b *Batch) Add(x storage.Sample) {
	if !b.keepStarts {
		x.ST = 0
	}
	b.verdict = Accepted
	if b.Denied() {
		b.dropDenied(x)
		return
	}
	if !b.precheck(x) {
		s, ref := b.target()
		s.Add(ref, x)
	}
}

// SetReplica sets the HA replica that sent all samples of the batch. See package dedup.
func (b *Batch) SetReplica(name string) {
	b.entry.Replica, b.predictor = name, 0
	if b.f.replicated.table.Load().Senders.IsStandby(name) {
		b.predictor = 1
	}
}

// SetWriteOptions sets the write options for the whole batch: the fencing term, series owner,
// key-value changes and scrape slot. A batch without samples still produces a log entry if c has
// values, but not if it only has an owner. The batch takes ownership of c.Values.
func (b *Batch) SetWriteOptions(c entry.WriteOptions) { b.entry.Claim = c }

// SetScrapeTime sets the time of the scrape slot that was passed to SetWriteOptions.
func (b *Batch) SetScrapeTime(t int64) { b.entry.Claim.Slot.At = t }

// Exemplar adds an exemplar to the current series.
func (b *Batch) Exemplar(e exemplar.Exemplar) {
	if b.Denied() {
		b.out.Denied.Exemplars++
		return
	}
	if b.curInvalid || b.f.replicated.settings.Load().MaxExemplars == 0 || b.overLimit() {
		b.out.RefusedExemplars++
		return
	}
	b.out.Exemplars++
	e.Labels = e.Labels.WithoutEmpty()
	if b.cur != nil && b.f.replicated.exemplars.IsNewest(b.cur.Labels, e) {
		return // Targets expose their newest exemplar again at every scrape.
	}
	s, ref := b.target()
	s.Exemplars = append(s.Exemplars, record.RefExemplar{Ref: ref, T: e.Ts, V: e.Value, Labels: e.Labels})
}

// Reject counts a sample of the current series as rejected. It is for samples that the caller
// itself rejects, such as those with a timestamp far in the future.
func (b *Batch) Reject(t int64, r Reason) {
	b.verdict = r
	b.reject(b.Labels(), t, r)
}

// Verdict returns the provisional result for the last added sample, based on this node's state.
// Concurrent writes may change the final result. It also returns Accepted if only applying the
// entry can decide.
func (b *Batch) Verdict() Reason { return b.verdict }

// NewestTime returns the timestamp of the current series' newest sample on this node, or
// math.MinInt64 if there is none. A denied series has none, so that its samples are not
// rejected as late before they can be dropped.
func (b *Batch) NewestTime() int64 {
	if b.cur == nil || b.Denied() {
		return math.MinInt64
	}
	return b.cur.LastT().Load()
}

// Samples returns the samples that the batch sends to the log, so that the caller can store them
// elsewhere if Commit fails. It omits those that this node has rejected or already stores, and
// includes the stale markers of MarkMissingSeries.
func (b *Batch) Samples() iter.Seq2[labels.Labels, storage.Sample] {
	b.addMissingMarkers()
	return func(yield func(labels.Labels, storage.Sample) bool) {
		byID := b.labelsByID()
		for id, x := range b.entry.Known.All() {
			if !yield(byID[uint64(id)], x) {
				return
			}
		}
		for i, x := range b.entry.Fresh.All() {
			if !yield(b.entry.Series[i].Labels, x) {
				return
			}
		}
	}
}
