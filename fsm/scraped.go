// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// A scrape loop marks as stale only the series that it has scraped itself. The key-value store
// therefore records the series of each target, so that any node can write the markers. The proposer
// adds them to the entry, where remote write finds them like any other sample, and Apply skips those
// that are not due.

// scrapedTarget is the record of a target. It exists while the target has series.
// Its encoding takes about 150 bytes.
type scrapedTarget struct {
	slot entry.ScrapeSlot // Target, At, Every and Job of the latest scrape.
	// newest is the newest timestamp that the target has written. previous is its value before the
	// latest scrape, which may have been split into several entries.
	newest, previous int64
	series           idSet // The series that get a stale marker once a scrape lacks them.
}

var scrapedTargets = kv.BindMap(kv.ScrapedTargets, kv.Codec[scrapedTarget]{
	Encode: func(x scrapedTarget) ([]byte, error) {
		b := binary.LittleEndian.AppendUint64(make([]byte, 0, 32+len(x.slot.Job)+3*len(x.series)), x.slot.Target)
		for _, v := range []int64{x.slot.At, x.slot.Every, x.newest - x.slot.At, x.previous - x.slot.At} {
			b = binary.AppendVarint(b, v)
		}
		return x.series.Append(entry.AppendString(b, x.slot.Job)), nil
	},
	Decode: func(b []byte) (scrapedTarget, error) {
		x, series, err := decodeScrapeHeader(b)
		if err == nil {
			x.series, err = decodeIDSet(series)
		}
		return x, err
	},
})

// decodeScrapeHeader decodes a record except for its series, which it returns in encoded form.
func decodeScrapeHeader(b []byte) (x scrapedTarget, series []byte, err error) {
	if len(b) < 8 {
		return x, nil, entry.ErrFormat
	}
	d := encoding.Decbuf{B: b[8:]}
	x.slot = entry.ScrapeSlot{Target: binary.LittleEndian.Uint64(b), At: d.Varint64(), Every: d.Varint64()}
	x.newest, x.previous, x.slot.Job = x.slot.At+d.Varint64(), x.slot.At+d.Varint64(), entry.ReadString(&d)
	return x, d.B, d.Err()
}

// jobTargetID includes the job, because two jobs may scrape the same URL with the same labels
// and keep different metrics.
func jobTargetID(s entry.ScrapeSlot) string { return kv.HexID(s.Target ^ xxhash.Sum64String(s.Job)) }

func scrapedTargetKey(s entry.ScrapeSlot) kv.Key[scrapedTarget] {
	return scrapedTargets.Key(jobTargetID(s))
}

// ScrapedTargets returns the latest stored scrape of each target that has series without a stale
// marker. Only Target, At, Every and Job are set.
func (f *FSM) ScrapedTargets() []entry.ScrapeSlot {
	var out []entry.ScrapeSlot
	for _, record := range f.replicated.values.scan(scrapedTargets.Prefix()) {
		if x, _, err := decodeScrapeHeader(record); err == nil {
			out = append(out, x.slot)
		}
	}
	return out
}

// ScrapedSince reports whether the target of s has a stored scrape in the interval that starts at
// s.At, or a later one. s.By is ignored.
func (f *FSM) ScrapedSince(s entry.ScrapeSlot) bool {
	s.By = 0
	target, found, _ := scrapedTargetKey(s).Get(f)
	return found && target.slot.At >= s.At || f.isSlotTaken(s)
}

// LateScrapes counts the entries of scrapes that this process has applied after a later scrape of the
// same target, as when the target has moved while its scrapes were queued.
func (f *FSM) LateScrapes() uint64 { return f.local.lateScrapes.Load() }

// Untrack declares that these series of a scrape have their own timestamps, so that they get no stale
// markers. That is only needed for a timestamp that equals the time of the scrape.
func (b *Batch) Untrack(series []labels.Labels) {
	var hashes []byte
	for _, ls := range series {
		hashes = binary.BigEndian.AppendUint64(hashes, labels.StableHash(ls))
	}
	b.entry.Claim.Slot.Untracked = string(hashes)
}

// ForgetTarget adds a change that removes a target from ScrapedTargets without stale markers.
func ForgetTarget(c *kv.Changes, s entry.ScrapeSlot) { scrapedTargetKey(s).Delete(c) }

// MarkMissingSeries declares that the batch is a complete scrape. Commit then adds a stale marker for
// each series that the target's previous scrape had and the batch lacks.
func (b *Batch) MarkMissingSeries() { b.markMissing = true }

// addMissingMarkers implements MarkMissingSeries. If this node has not applied the previous scrape
// yet, a series that was new in it stays in the record, and the next scrape marks it.
func (b *Batch) addMissingMarkers() {
	slot := b.entry.Claim.Slot
	if !b.markMissing || slot.Job == "" {
		return
	}
	target, _, _ := scrapedTargetKey(slot).Get(b.f)
	if len(target.series) == 0 || slot.At < target.slot.At {
		return
	}
	var present idSetBuilder
	for _, s := range b.known {
		present.Add(s.ID)
	}
	t := b.f.replicated.table.Load()
	for id := range target.series.Without(present.Set()).All() {
		// The batch has a series by its labels if it was created after the batch had looked for it.
		if s := t.LookUp(id); s != nil && b.findFresh(t.Hash(s.Labels), s.Labels) < 0 {
			b.known = append(b.known, s)
			b.entry.Known.Add(chunks.HeadSeriesRef(id), storage.Sample{T: slot.At, V: math.Float64frombits(value.StaleNaN)})
		}
	}
}

// scrapeOp holds the state of applying one entry of a scrape.
type scrapeOp struct {
	slot     entry.ScrapeSlot
	key      kv.Key[scrapedTarget]
	target   scrapedTarget
	late     bool // A later scrape of the target is already stored.
	repeated bool // An entry with the same time is already stored.
	// unended holds the series whose marker has the time of the target's own last sample.
	unended idSetBuilder
}

// beginScrape returns nil if the entry is not a scrape whose series are recorded.
func (f *FSM) beginScrape(s entry.ScrapeSlot) *scrapeOp {
	if s.Job == "" || f.legacy().lacksScrapedSeries {
		return nil
	}
	op := &scrapeOp{slot: s, key: scrapedTargetKey(s)}
	old, found, _ := op.key.Get(f)
	switch {
	case !found:
		op.target = scrapedTarget{slot: s, newest: s.At, previous: s.At - 1}
	case s.At > old.slot.At:
		op.target = scrapedTarget{slot: s, newest: max(old.newest, s.At), previous: old.newest, series: old.series}
	default:
		op.target, op.late, op.repeated = old, s.At < old.slot.At, s.At == old.slot.At
	}
	return op
}

// isMarkerDue reports whether a scrape's stale marker ends a series that is still the target's.
// s is nil if the series is not in the table.
func (a *appendOp) isMarkerDue(u pendingSample, s *seriestable.Series) (bool, error) {
	if s == nil {
		// A failed scrape has markers for series that were never stored. Only a forgotten series
		// needs one.
		if a.f.forgottenTo() < u.x.T-neighborReach {
			return false, nil
		}
		before, _, err := a.f.replicated.store.Around(u.fresh.Labels, u.x.T, neighborReach)
		return before != storage.NoTime, err
	}
	lastT := s.LastT().Load()
	switch {
	case lastT == u.x.T && a.scrape.repeated && a.scrape.target.series.Has(s.ID):
		// After a reload, the old loop can end the target in the millisecond in which the new loop
		// scrapes it. The series then still needs a marker.
		a.scrape.unended.Add(s.ID)
		return false, nil
	case lastT >= u.x.T, lastT > a.scrape.target.previous && !a.scrape.late:
		return false, nil // Another target has written the series since.
	case a.scrape.target.series.Has(s.ID):
		return true, nil
	case a.f.replicated.store.Expiry().Removable().Hides(s.Labels, lastT):
		return true, nil // A lookup would depend on whether this node has purged the sample.
	}
	// The scrape loop may know more than the record, for example after island mode. More often,
	// another loop has already written the marker.
	newest, found, err := a.f.replicated.store.Lookup(s.Ref(), s.Labels, lastT)
	return !found || !newest.IsStale(), err
}

// recordScrape updates the target's record after the samples of e were stored.
func (a *appendOp) recordScrape(e *entry.Append) {
	op, t := a.scrape, a.f.replicated.table.Load()
	if op.late {
		a.f.local.lateScrapes.Add(1)
	}
	var tracked, untracked idSetBuilder
	listed := map[uint64]bool{}
	for hash := range slices.Chunk([]byte(op.slot.Untracked), 8) {
		listed[binary.BigEndian.Uint64(hash)] = true
	}
	var pos uint32
	add := func(id uint64, at int64, stale bool) {
		switch {
		case op.late && t.ByID(id).LastT().Load() != at: // The later scrape has decided.
		case stale, at != op.slot.At && !op.slot.TrackTimestamps:
			untracked.Add(id)
		case at != op.slot.At && a.ignoresRejected(pos):
		case len(listed) > 0 && listed[labels.StableHash(t.ByID(id).Labels)]:
			untracked.Add(id)
		default:
			tracked.Add(id)
			op.target.newest = max(op.target.newest, at)
		}
	}
	for i := range e.Known.Floats {
		x := &e.Known.Floats[i]
		if stale := value.IsStaleNaN(x.V); x.T == op.slot.At && !stale && !op.late && len(listed) == 0 {
			tracked.Add(uint64(x.Ref)) // Nearly all samples take this shortcut.
		} else {
			add(uint64(x.Ref), x.T, stale)
		}
		pos++
	}
	histograms := entry.Samples{Histograms: e.Known.Histograms, FloatHistograms: e.Known.FloatHistograms}
	for ref, x := range histograms.All() {
		add(uint64(ref), x.T, x.IsStale())
		pos++
	}
	for ref, x := range e.Fresh.All() {
		if s := a.fresh[ref].s; s != nil {
			add(s.ID, x.T, x.IsStale())
		}
		pos++
	}
	op.target.series = op.target.series.Without(untracked.Set()).With(tracked.Set())
	if op.repeated {
		op.target.series = op.target.series.With(op.unended.Set())
	}
	if len(op.target.series) == 0 {
		a.f.replicated.values.put(map[string][]byte{op.key.Name(): nil})
	} else {
		setValue(&a.f.replicated.values, op.key, op.target)
	}
}

// ignoresRejected reports whether the sample at pos, which has its own timestamp, was rejected and
// must not be tracked. A stale marker for it would block the target's next samples too.
func (a *appendOp) ignoresRejected(pos uint32) bool {
	_, rejected := slices.BinarySearchFunc(a.result.Refused, pos, func(r Rejection, pos uint32) int { return cmp.Compare(r.Pos, pos) })
	return rejected && !a.legacy.marksRejected
}

func (x scrapedTarget) save(c *kv.Changes) {
	if len(x.series) == 0 {
		ForgetTarget(c, x.slot)
	} else {
		scrapedTargetKey(x.slot).Set(c, x)
	}
}

// pruneScrapedTargets removes dropped series from the records, and the records of targets whose
// markers would be too old to be admitted.
func (f *FSM) pruneScrapedTargets() {
	var changes kv.Changes
	t := f.replicated.table.Load()
	for _, item := range scrapedTargets.List(f) {
		x := item.Value
		targetIsIdle := x.slot.At+x.slot.Every < f.replicated.minValidTime
		var dropped idSetBuilder
		var p *seriestable.Page
		for id := range x.series.All() {
			if !p.Has(id) {
				p = t.Page(id)
			}
			seriesIsGone := p == nil || p.Series(id) == nil
			if seriesIsGone || targetIsIdle {
				dropped.Add(id)
			}
		}
		gone := dropped.Set()
		if len(gone) > 0 {
			x.series = x.series.Without(gone)
			x.save(&changes)
		}
	}
	f.replicated.values.apply(changes)
}

// lowerScrapeTimes clamps the times in the records to t, after the clocks were set back.
func (f *FSM) lowerScrapeTimes(t int64) {
	var changes kv.Changes
	for _, item := range scrapedTargets.List(f) {
		x := item.Value
		x.slot.At, x.newest, x.previous = min(x.slot.At, t), min(x.newest, t), min(x.previous, t)
		x.save(&changes)
	}
	f.replicated.values.apply(changes)
}
