// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"hash/maphash"
	"math"
	"strings"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/table"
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

	predictor  int           // Index into table.Series.After that predicts the next series.
	cur        *table.Series // The current series, or nil if it is not in the local table.
	curLabels  labels.Labels // Labels of the current series if cur is nil.
	curHash    uint64        // Hash of curLabels.
	curFresh   int           // Index of curLabels in entry.Series, or -1.
	reserved   bool          // The current series may exceed the limit; see Reserved.
	curInvalid bool          // The labels of the current series cannot be stored.
	known      []*table.Series
	symbols    []uint64         // Hashes of the strings added by Symbol.
	fresh      map[uint64][]int // Indexes in entry.Series by label hash.
	freshBytes int64            // Size of the labels in entry.Series.

	localVerdicts   []localVerdict
	keepStarts      bool   // Start timestamps are stored.
	erasuresAtStart uint64 // Value of FSM.erasures when the batch was created.
	behind          bool   // New series were dropped that the cluster may already have.
	verdict         Reason // Result of the last Add or Refuse.
	tally
}

// localVerdict is a sample that was accepted or rejected based on this node's state. The node may
// be behind the log, so Commit has to confirm the verdict.
type localVerdict struct {
	labels labels.Labels
	s      *table.Series // Nil if the series was not in the local table.
	x      storage.Sample
	r      Reason // Accepted means that the sample is an exact retry.
}

// NewBatch returns an empty batch.
func (f *FSM) NewBatch() *Batch {
	b := f.batches.Get().(*Batch)
	b.f, b.erasuresAtStart = f, f.erasures.Load()
	b.keepStarts = f.opts.StartTimestamps && f.settings.Load().MinVersion >= entry.LevelStarts
	return b
}

// Release returns the batch to a pool. The batch must not be used afterwards.
func (b *Batch) Release() {
	if n := len(b.entry.Series); n > 0 {
		b.f.pending.releaseAt(pendingRelease{b.out.Index, int64(n), b.freshBytes})
	}
	b.entry.Reset()
	clear(b.known)
	clear(b.fresh)
	clear(b.localVerdicts)
	clear(b.synthetic)
	clear(b.repeats)
	f := b.f
	*b = Batch{
		entry: b.entry, known: b.known[:0], symbols: b.symbols[:0], fresh: b.fresh,
		localVerdicts: b.localVerdicts[:0], tally: tally{synthetic: b.synthetic[:0], repeats: b.repeats[:0]},
	}
	f.batches.Put(b)
}

// SeriesByKey selects the series with the given key (see table.AppendKey), and reports whether it
// is in the local series table. It does not retain key.
func (b *Batch) SeriesByKey(key []byte) bool {
	s := b.predictNext()
	if s == nil || !table.HasKey(s.Labels, key) {
		if s = b.f.table.Load().ByKey(key); s == nil {
			return false
		}
	}
	b.setKnown(s)
	return true
}

// SeriesByPrefix selects the predicted next series if raw starts with that series' key, and returns
// the length of the key. Otherwise it returns 0. The prediction is the series that followed the
// current one in the previous request. The caller must check that the bytes after the key are not
// further labels of the same series.
func (b *Batch) SeriesByPrefix(raw []byte) int {
	s := b.predictNext()
	if s == nil {
		return 0
	}
	n := s.LeadingKey(b.f.sums.Seed, raw)
	if n > 0 {
		b.setKnown(s)
	}
	return n
}

// Symbol adds a label name or value to the symbol table for SeriesBySymbols. Symbols are numbered
// from 0.
func (b *Batch) Symbol(text []byte) {
	b.symbols = append(b.symbols, maphash.Bytes(b.f.sums.Seed, text))
}

// SeriesBySymbols selects the predicted next series (see SeriesByPrefix) if it has the given
// labels, and reports whether it did. packed holds pairs of varint references to the symbols of
// names and values. A false result does not imply that the series is new.
func (b *Batch) SeriesBySymbols(packed []byte) bool {
	s := b.predictNext()
	if s == nil || s.Sum() == 0 || s.Sum() != b.f.sums.OfPacked(packed, b.symbols) {
		return false
	}
	b.setKnown(s)
	return true
}

// Series selects the series with the given labels, which must be sorted and have unique names.
// Labels with empty values are dropped. If the label set is empty, all of its samples are rejected.
func (b *Batch) Series(ls labels.Labels) {
	ls = ls.WithoutEmpty()
	s := b.predictNext()
	if s == nil || !labels.Equal(s.Labels, ls) {
		t := b.f.table.Load()
		b.curHash = t.Hash(ls)
		s = t.ByHash(b.curHash, ls)
	}
	if s != nil {
		b.setKnown(s)
		return
	}
	b.cur, b.curLabels, b.curInvalid = nil, ls, !storage.Storable(ls)
	b.curFresh, b.reserved = b.findFresh(b.curHash, ls), false
}

// findFresh returns the index of ls in entry.Series, or -1.
func (b *Batch) findFresh(hash uint64, ls labels.Labels) int {
	for _, i := range b.fresh[hash] {
		if labels.Equal(b.entry.Series[i].Labels, ls) {
			return i
		}
	}
	return -1
}

// addFresh adds a series that is not in the local table to the entry, unless it is already there,
// and returns its index in entry.Series.
func (b *Batch) addFresh(hash uint64, ls labels.Labels) int {
	if i := b.findFresh(hash, ls); i >= 0 {
		return i
	}
	i := len(b.entry.Series)
	b.entry.Series = append(b.entry.Series, record.RefSeries{Ref: chunks.HeadSeriesRef(i), Labels: ls})
	if b.fresh == nil {
		b.fresh = map[uint64][]int{}
	}
	b.fresh[hash] = append(b.fresh[hash], i)
	size := int64(ls.ByteSize())
	b.freshBytes += size
	b.f.pending.add(1, size)
	return i
}

// predictNext returns the series that followed the current one in the previous request, or nil.
func (b *Batch) predictNext() *table.Series {
	if b.cur == nil {
		return nil
	}
	if s := b.cur.After[b.predictor].Load(); s != nil && !s.Dropped.Load() {
		return s
	}
	return nil
}

// setKnown selects s and records it as the successor of the previously selected series.
func (b *Batch) setKnown(s *table.Series) {
	if b.cur != nil && b.cur != s && b.cur.After[b.predictor].Load() != s {
		b.cur.After[b.predictor].Store(s)
	}
	b.cur, b.curInvalid = s, false
	b.known = append(b.known, s)
}

// Labels returns the labels of the current series.
func (b *Batch) Labels() labels.Labels {
	if b.cur != nil {
		return b.cur.Labels
	}
	return b.curLabels
}

// target returns the section of the entry that holds the current series' samples, and the series'
// ref in that section.
func (b *Batch) target() (*entry.Samples, chunks.HeadSeriesRef) {
	if b.cur != nil {
		return &b.entry.Known, chunks.HeadSeriesRef(b.cur.ID)
	}
	if b.curFresh < 0 {
		b.curFresh = b.addFresh(b.curHash, b.curLabels)
	}
	return &b.entry.Fresh, chunks.HeadSeriesRef(b.curFresh)
}

// overLimit reports whether the current series is new and would exceed the series limit.
func (b *Batch) overLimit() bool {
	return b.cur == nil && b.curFresh < 0 && b.f.isFull(b.f.applied.index.Load(), int64(b.curLabels.ByteSize()), b.reserved)
}

// Reserved allows the current series to be created even if the series limit has been reached, up to
// a small reserve. It is meant for the few series that report on the monitoring itself, such as up
// and ALERTS.
func (b *Batch) Reserved() { b.reserved = true }

// Add adds a sample to the current series. The batch takes ownership of a histogram.
func (b *Batch) Add(x storage.Sample) {
	if !b.keepStarts {
		x.ST = 0
	}
	b.verdict = Accepted
	if !b.precheck(x) {
		s, ref := b.target()
		s.Add(ref, x)
	}
}

// Replica sets the HA replica that sent all samples of the batch. See package pairs.
func (b *Batch) Replica(name string) {
	b.entry.Replica, b.predictor = name, 0
	if b.f.table.Load().Senders.StandsBy(name) {
		b.predictor = 1
	}
}

// Claim sets the write options for the whole batch: the fencing term, series owner, key-value
// changes and scrape slot. A batch without samples still produces a log entry if c has values, but
// not if it only has an owner. The batch takes ownership of c.Values.
func (b *Batch) Claim(c entry.Claim) { b.entry.Claim = c }

// ScrapedAt sets the time of the scrape slot that was passed to Claim.
func (b *Batch) ScrapedAt(t int64) { b.entry.Claim.Slot.At = t }

// Exemplar adds an exemplar to the current series.
func (b *Batch) Exemplar(e exemplar.Exemplar) {
	if b.curInvalid || b.f.settings.Load().MaxExemplars == 0 || b.overLimit() {
		b.out.RefusedExemplars++
		return
	}
	b.out.Exemplars++
	if b.cur != nil && b.f.Ring.IsNewest(b.cur.Labels, e) {
		return // Targets expose their newest exemplar again at every scrape.
	}
	s, ref := b.target()
	s.Exemplars = append(s.Exemplars, record.RefExemplar{Ref: ref, T: e.Ts, V: e.Value, Labels: e.Labels})
}

// Metadata adds the metadata of a metric family, unless it is already stored or exceeds the limits.
// It does not retain family.
func (b *Batch) Metadata(family string, m metadata.Metadata) {
	if family != "" && b.f.metadataMap.wants(family, m) {
		b.entry.Metadata = append(b.entry.Metadata, entry.Metadata{Family: strings.Clone(family), Metadata: m})
	}
}

// Refuse counts a sample of the current series as rejected. It is for samples that the caller
// itself rejects, such as those with a timestamp far in the future.
func (b *Batch) Refuse(t int64, r Reason) {
	b.verdict = r
	b.reject(b.Labels(), t, r)
}

// Verdict returns the provisional result for the last added sample, based on this node's state.
// Concurrent writes may change the final result. It also returns Accepted if only applying the
// entry can decide.
func (b *Batch) Verdict() Reason { return b.verdict }

// NewestTime returns the timestamp of the current series' newest sample on this node, or
// math.MinInt64 if there is none.
func (b *Batch) NewestTime() int64 {
	if b.cur == nil {
		return math.MinInt64
	}
	return b.cur.LastT().Load()
}

// precheck reports whether the local state already determines the result for x, in which case x
// stays out of the log. A flood of retries thus costs this node some lookups and the other nodes
// nothing.
func (b *Batch) precheck(x storage.Sample) bool {
	switch {
	case b.curInvalid, (x.H != nil || x.FH != nil) && !(x.Valid() && x.Computable()):
		b.Refuse(x.T, Invalid)
		return true
	case b.entry.Replica != "" && b.cur != nil:
		return false // Deduplication happens only when the entry is applied.
	case x.T < b.f.lowestValidTime():
		r := TooOld
		if x.T >= b.f.store.Cutoff() && b.isStored(x) {
			r = Accepted // An exact retry.
		}
		b.decideLocally(x, r)
		return true
	case b.cur == nil:
		if !b.overLimit() {
			return false
		}
		b.decideLocally(x, TooManySeries)
		return true
	case x.T > b.cur.LastT().Load():
		return false
	}
	return b.precheckOld(x)
}

// isStored reports whether this node already stores exactly this sample.
func (b *Batch) isStored(x storage.Sample) bool {
	old, found, err := b.f.store.Lookup(nil, b.Labels(), x.T)
	return err == nil && found && old.Same(x)
}

// precheckOld is precheck for a sample that is not newer than its series' newest sample. If the
// lookup fails, the sample goes to the log.
func (b *Batch) precheckOld(x storage.Sample) bool {
	old, found, err := b.f.store.Lookup(nil, b.cur.Labels, x.T)
	switch {
	case err != nil:
		return false
	case found && old.Same(x):
		b.decideLocally(x, Accepted)
	case found:
		b.decideLocally(x, Duplicate)
	default:
		if b.f.settings.Load().OutOfOrderWindow == 0 {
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

// lowestValidTime returns the lowest timestamp that this node's state admits. On a node that is
// behind the log, the actual limit may be higher, or lower after a change of settings.
func (f *FSM) lowestValidTime() int64 {
	return horizon(f.maxT.Load(), f.store.Cutoff(), f.settings.Load().OutOfOrderWindow)
}
