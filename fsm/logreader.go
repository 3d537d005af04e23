// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"iter"
	"unique"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// Added holds the data that an append entry added to the state, in the form of Prometheus WAL
// records. Series refs are specific to the LogReader. Samples that were already stored with the
// same value are included, so a retry looks like the first attempt.
type Added struct {
	Series   []record.RefSeries   // Series that the reader returns for the first time.
	Metadata []record.RefMetadata // For new series, and for series whose metadata changed.
	entry.Samples

	// Refused counts the samples that the state machine rejected. Lost counts the samples and
	// exemplars whose labels are unknown, because their series may have been forgotten before
	// this reader first saw it.
	Refused, Lost int
}

// firstSyntheticRef is the first ref that is assigned to series that are not in the series table
// and therefore have no ID.
const firstSyntheticRef = uint64(1) << 62

// LogReader converts applied append entries back into the samples that were accepted. It may run
// concurrently with the apply goroutine, but is not itself safe for concurrent use.
//
// An entry does not record which of its samples were rejected. The FSM remembers that only for
// entries that this process has applied and that are recent or still to be sent by remote write, up
// to a million rejections. In other entries, all samples are treated as accepted. The exception is
// entries from HA replicas, about half of whose samples are deduplicated; for those, the reader looks
// up each sample in storage.
type LogReader struct {
	f               *FSM
	entry           entry.Append
	out             Added
	pos             uint32
	rejected        []RefusalRun // Remaining runs of rejected positions in the entry.
	checkStorage    bool         // The outcome is unknown, so samples are looked up in storage.
	rejectionsKnown bool         // Whether rejected is valid.
	lookupRun       uint64       // Counts the changes from known to unknown outcomes.
	wasKnown        bool         // Whether the outcome of the previous append was known.
	err             error

	allRejected bool          // The entry was rejected as a whole.
	released    []ExtraSample // The held samples that the entry has stored, until they are returned.
	freshRefs   []uint64      // The refs of entry.Series, assigned on first use.

	known           map[uint64]*announcedSeries
	last            *announcedSeries // The latest result of byID, or nil.
	syntheticRefs   uint64           // Number of synthetic refs assigned so far.
	metadataVersion uint64           // Value of metadataMap.changes for the current entry.

	// dropped lists series that no entry after the index droppedAt refers to.
	dropped   []uint64
	droppedAt uint64
}

// announcedSeries is a series that the reader has returned in Added.Series.
type announcedSeries struct {
	id              uint64
	s               *seriestable.Series // Nil if the series is not in the series table.
	labels          labels.Labels
	metadataVersion uint64
	meta            unique.Handle[metadata.Metadata]

	// next is the series that last followed this one. Scrapes repeat their order, so it usually saves
	// a lookup in LogReader.known, whose cache misses would be most of the cost of reading.
	next *announcedSeries

	// The remaining fields concern only samples from HA replicas.

	newest    int64  // Timestamp of the newest sample that was returned, or storage.NoTime.
	step      int64  // Time between that sample and the one before it, or 0.
	lookupRun uint64 // Value of LogReader.lookupRun when a sample was last found in storage.
}

var noMetadata = unique.Make(metadata.Metadata{})

// NewLogReader returns a LogReader that has not returned any series yet.
func (f *FSM) NewLogReader() *LogReader {
	f.local.releases.wanted.Store(true)
	return &LogReader{f: f, known: map[uint64]*announcedSeries{}, wasKnown: true}
}

// Read returns the data that an applied entry added. Entries must be passed in log order, and
// entries other than appends add nothing. The result and its slices are valid until the next call,
// but the labels and histograms that they refer to remain valid.
func (r *LogReader) Read(index uint64, b []byte) (*Added, error) {
	r.resetResult()
	k, p, err := entry.Open(b)
	if err != nil || k != entry.KindAppend {
		return &r.out, err
	}
	defer r.entry.Reset()
	if err := r.entry.Decode(p); err != nil {
		return nil, err
	}
	r.beginEntry(index)
	r.addDecoded(index)
	return &r.out, nil
}

// ReadPieces is like Read, but returns a large scrape or rule result in pieces, each of which is valid
// until the next. Those entries can be many times larger than the write of a client, which must be
// read as a whole because it is sorted by time.
func (r *LogReader) ReadPieces(index uint64, b []byte) iter.Seq2[*Added, error] {
	return func(yield func(*Added, error) bool) {
		defer r.resetResult()
		inPieces := len(b) >= entry.StreamBytes && (entry.IsScrape(b) || entry.IsRuleResult(b))
		if !inPieces {
			yield(r.Read(index, b))
			return
		}
		defer r.entry.Reset()
		_, p, err := entry.Open(b)
		if err != nil {
			yield(nil, err)
			return
		}
		begun := false
		err = r.entry.Stream(p, func() bool {
			if !begun {
				r.beginEntry(index)
				begun = true
			}
			r.resetResult()
			r.addDecoded(index)
			return yield(&r.out, nil)
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

func (r *LogReader) resetResult() {
	r.out.Reset()
	r.out = Added{Series: entry.Reuse(r.out.Series), Metadata: entry.Reuse(r.out.Metadata), Samples: r.out.Samples}
}

// beginEntry looks up the outcome of the decoded entry.
func (r *LogReader) beginEntry(index uint64) {
	v, known := r.f.local.refusals.Of(index)
	released, releasesKnown := r.f.local.releases.Of(index)
	r.rejectionsKnown, known = known, known && releasesKnown
	r.checkStorage = !known && r.entry.Replica != ""
	if r.wasKnown && !known {
		r.lookupRun++
	}
	r.wasKnown = known
	r.pos, r.rejected, r.allRejected = 0, v.Refused, v.None
	r.released = released.Also
	r.freshRefs = make([]uint64, len(r.entry.Series))
}

// addDecoded adds the accepted samples of the decoded entry, or piece of it, to the result.
func (r *LogReader) addDecoded(index uint64) {
	released := r.released
	r.released, r.err = nil, nil
	if r.allRejected {
		r.out.Refused = r.entry.Len()
		return
	}
	r.addExtras(released)
	r.metadataVersion = r.f.replicated.metadata.changes.Load()
	r.addAccepted(&r.entry.Known, r.byID)
	r.addAccepted(&r.entry.Fresh, func(ref chunks.HeadSeriesRef) (uint64, bool) {
		if r.freshRefs[ref] == 0 {
			r.freshRefs[ref] = r.byLabels(r.entry.Series[ref].Labels)
		}
		return r.freshRefs[ref], true
	})
	// In order of series, the end of one series could make the start of the next too old for an endpoint.
	mint, maxt := r.out.TimeRange()
	if len(released) > 0 || mint < horizon(maxt, storage.NoTime, 0) {
		r.sortByTime()
	}
	if r.err != nil {
		r.f.logger.Warn("Failed to look up held samples of an HA replica for remote write", "index", index, "err", r.err)
	}
}

// nextAccepted advances to the next sample and reports whether it was accepted.
func (r *LogReader) nextAccepted() bool {
	pos := r.pos
	r.pos++
	if len(r.rejected) > 0 && r.rejected[0].From <= pos {
		if r.rejected[0].End == r.pos {
			r.rejected = r.rejected[1:]
		}
		return false
	}
	return true
}

// addAccepted adds the accepted samples of s to the result, in order of position.
func (r *LogReader) addAccepted(s *entry.Samples, find func(chunks.HeadSeriesRef) (uint64, bool)) {
	resolve := func(ref *chunks.HeadSeriesRef, t int64) bool {
		id, ok := find(*ref)
		switch {
		case ok:
			*ref = chunks.HeadSeriesRef(id)
		case t <= r.f.forgottenTo(): // Otherwise the series was deleted, and its samples are not missed.
			r.out.Lost++
		}
		return ok
	}
	for ref, x := range s.All() {
		accepted := r.nextAccepted()
		switch {
		case !accepted && !r.checkStorage:
			r.out.Refused++
		case !resolve(&ref, x.T):
		case r.checkStorage && !(accepted && r.rejectionsKnown):
			if !r.addIfStored(ref, x, !accepted) {
				r.out.Refused++
			}
		case r.entry.Replica != "":
			if r.checkStorage {
				r.err = cmp.Or(r.addMissed(ref, x.T), r.err)
			}
			r.addFromReplica(ref, x)
		default:
			r.out.Add(ref, x)
		}
	}
	for _, x := range s.Exemplars {
		if resolve(&x.Ref, x.T) {
			r.out.Exemplars = append(r.out.Exemplars, x)
		}
	}
}

// isStored reports whether storage contains the sample. If the lookup fails, it assumes so.
func (r *LogReader) isStored(ref chunks.HeadSeriesRef, x storage.Sample) bool {
	old, found, err := r.f.replicated.store.Lookup(nil, r.known[uint64(ref)].labels, x.T)
	return err != nil || found && old.Same(x)
}

// byID returns the ref of a series that an entry identifies by its ID.
func (r *LogReader) byID(ref chunks.HeadSeriesRef) (uint64, bool) {
	id := uint64(ref)
	x := r.findKnown(id)
	if x == nil {
		s := r.f.replicated.table.Load().LookUp(id)
		if s == nil {
			return 0, false
		}
		x = r.announce(id, s, s.Labels)
	}
	r.last = x
	r.addMetadata(x)
	return id, true
}

// findKnown returns r.known[id], and remembers it as the successor of r.last.
func (r *LogReader) findKnown(id uint64) *announcedSeries {
	if r.last == nil {
		return r.known[id]
	}
	if r.last.next == nil || r.last.next.id != id {
		r.last.next = r.known[id]
	}
	return r.last.next
}

// byLabels returns the ref of a series that an entry identifies by its labels: its ID if it is in
// the series table, and otherwise a synthetic ref.
func (r *LogReader) byLabels(ls labels.Labels) uint64 {
	s := r.f.replicated.table.Load().ByLabels(ls)
	id := firstSyntheticRef + r.syntheticRefs
	if s != nil {
		id, ls = s.ID, s.Labels // Avoids keeping a second copy of the labels.
	} else {
		r.syntheticRefs++
	}
	x := r.known[id]
	if x == nil {
		x = r.announce(id, s, ls)
	}
	r.addMetadata(x)
	return id
}

// announce adds a series that is new to the reader to the result.
func (r *LogReader) announce(id uint64, s *seriestable.Series, ls labels.Labels) *announcedSeries {
	x := &announcedSeries{id: id, s: s, labels: ls, meta: noMetadata, newest: storage.NoTime}
	r.known[id] = x
	r.out.Series = append(r.out.Series, record.RefSeries{Ref: chunks.HeadSeriesRef(id), Labels: ls})
	return x
}

// addMetadata adds the metadata of a series to the result if it has changed.
func (r *LogReader) addMetadata(x *announcedSeries) {
	if x.metadataVersion == r.metadataVersion+1 {
		return
	}
	x.metadataVersion = r.metadataVersion + 1
	m, ok := r.f.SeriesMetadata(x.labels.Get(model.MetricNameLabel))
	if ok && m != x.meta.Value() {
		x.meta = unique.Make(m)
		r.out.Metadata = append(r.out.Metadata, record.RefMetadata{
			Ref: chunks.HeadSeriesRef(x.id), Type: uint8(record.GetMetricType(m.Type)), Unit: m.Unit, Help: m.Help,
		})
	}
}

// Forget releases the series that no entry after index refers to. It returns the remaining series,
// or nil if it released none. Call it periodically with the index of the last entry read.
func (r *LogReader) Forget(index uint64) (remaining []record.RefSeries) {
	gone := len(r.dropped) > 0
	if gone {
		// By this second call, the entry that dropped the series has been published.
		if r.droppedAt == 0 {
			r.droppedAt, _ = r.f.Applied()
		}
		if index < r.droppedAt {
			return nil
		}
	}
	for _, id := range r.dropped {
		delete(r.known, id)
	}
	r.dropped, r.droppedAt = nil, 0
	for id, x := range r.known {
		if x.s == nil || x.s.Dropped() { // Any later entry that used the ID was rejected.
			r.dropped = append(r.dropped, id)
		}
	}
	if !gone {
		return nil
	}
	remaining = make([]record.RefSeries, 0, len(r.known))
	r.last = nil
	for id, x := range r.known {
		x.next = nil // It may have been released.
		remaining = append(remaining, record.RefSeries{Ref: chunks.HeadSeriesRef(id), Labels: x.labels})
	}
	return remaining
}
