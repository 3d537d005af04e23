// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/dedup"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/exemplars"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// appendOp holds the state of applying one append entry.
type appendOp struct {
	f      *FSM
	legacy legacyRules
	app    storage.Appender
	result *Result
	owner  *seriestable.Owner    // Owner of the entry's series, or nil.
	pos    uint32                // Position of the next sample in the entry.
	known  []*seriestable.Series // Series of the samples in entry.Append.Known, by position.
	fresh  []freshSeries
	gap    storage.Gap // Stays valid, because storage shows no new samples before the commit.

	scrape        *scrapeOp // Nil unless the entry is a scrape whose series are recorded.
	createsSeries bool      // Whether a stale marker creates its series.
	loneMarkers   []byte    // The series that stale markers have created. See kv.LoneMarkers.
	outOfOrder    []uint64  // The series that have received an out-of-order sample.

	sender      dedup.Sender // HA replica that sent the entry; zero if it is not from a replica.
	dedup       dedupResult
	page        *seriestable.Page // The page that storeNewest has used last.
	tookOver    bool              // Whether a series has changed its replica or ended.
	forgottenTo int64             // See FSM.forgottenTo. Only set if there is a sender.
	sentTo      int64             // The newest timestamp that any replica has sent.

	// These timestamps, by series ID, describe samples that storage shows only after the commit.
	releasedFrom map[uint64]int64 // See isReleased.
	filledTo     map[uint64]int64 // The latest sample that was stored out of order.
}

// freshSeries is a series that an entry identifies by its labels. It is assigned an ID with its
// first accepted sample, so a rejected sample never creates a series.
type freshSeries struct {
	seriestable.Hashed
	s       *seriestable.Series // Nil until the series is in the series table.
	invalid bool                // The labels cannot be stored.
}

// applyAppend applies the samples, exemplars, metadata and key-value changes of an entry. It
// applies nothing if the fencing term is over, the scrape slot is taken or a series ID is unknown.
func (f *FSM) applyAppend(term uint64, e *entry.Append, r *Result) error {
	if e.Claim.Term != 0 && e.Claim.Term != term {
		r.Late = true
		return nil
	}
	r.Taken = f.isSlotTaken(e.Claim.Slot)
	if r.Taken {
		return nil
	}
	if e.Defines {
		f.defineSeries(e, r)
		return nil
	}
	a := &appendOp{f: f, legacy: f.legacy(), result: r, owner: f.replicated.table.Load().Owner(e.Claim.Owner)}
	defer func() { clear(a.fresh) }() // The buffer must not keep labels alive.
	byPairs := e.Replica != "" && a.legacy.electsPerSeries
	plain, known := e.OnlyKnownFloats() && !byPairs, false
	if plain {
		known = hasAllSeries(f.replicated.table.Load(), e.Known.Floats)
	} else {
		a.known, known = f.resolve(&e.Known)
	}
	if !known {
		r.Unknown = true
		f.metrics.unknownIDs.Inc()
		return nil
	}
	a.scrape = f.beginScrape(e.Claim.Slot)
	a.createsSeries = a.scrape != nil || f.storesLoneMarkers(e) || a.legacy.markersCreateSeries
	if err := a.storeSamples(e, plain); err != nil {
		return err
	}
	a.applyExemplars(e)
	a.recordPushed(e)
	if a.scrape != nil {
		a.recordScrape(e)
	}
	if !a.legacy.dropsLoneMarkers {
		a.recordLoneMarkers()
	}
	f.replicated.metadata.merge(e.Metadata)
	f.replicated.values.put(e.Claim.Values)
	f.takeSlot(e.Claim.Slot)
	f.trackLocalTimestamps(e)
	if e.Replica != "" {
		a.recordStandby(e.Replica)
	}
	r.dedup = a.dedup
	f.metrics.deduplicated.Add(float64(len(a.dedup.deduplicated) - a.dedup.deferred))
	for _, x := range r.Refused {
		f.metrics.rejected.WithLabelValues(x.Reason.String()).Inc()
	}
	f.metrics.samples.Add(float64(int(a.pos) - len(r.Refused) - len(r.skipped) - len(a.dedup.deduplicated) + a.dedup.released))
	f.replicated.store.SetLiveSeries(f.SeriesCount())
	return f.replicated.store.MaybeFreeze()
}

// storeSamples applies and commits the samples of the entry. plain selects applyFloats.
func (a *appendOp) storeSamples(e *entry.Append, plain bool) (err error) {
	a.app = a.f.replicated.store.Appender()
	if e.Replica != "" {
		a.registerSender(e)
	}
	elections, maxT := &a.f.replicated.table.Load().Elections, a.f.replicated.maxT.Load()
	electing := e.Replica != "" || !elections.IsEmpty()
	if electing {
		elections.Lock()
		defer elections.Unlock()
		elections.SetStrict(!a.legacy.laxElections)
	}
	if plain {
		err = a.applyFloats(e.Known.Floats)
	} else {
		err = a.applySamples(e)
	}
	if err == nil && electing && !a.legacy.electsPerSeries {
		err = a.sweepElections(maxT)
	}
	if a.f.replicated.maxT.Load() > maxT {
		a.f.replicated.minValidTime = a.f.lowestValidTime()
	}
	if err != nil {
		a.app.Rollback()
		return err
	}
	if err := a.app.Commit(); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	if a.tookOver {
		a.f.local.takeovers.Add(1)
	}
	return nil
}

// resolve returns the series of each sample in s, by position. ok is false if a series ID is no
// longer in the table. The result is valid until the next call.
func (f *FSM) resolve(s *entry.Samples) (out []*seriestable.Series, ok bool) {
	out = slices.Grow(f.scratch.resolveBuf, s.Len())
	t := f.replicated.table.Load()
	for ref := range s.All() {
		x := t.ByID(uint64(ref))
		if x == nil {
			return nil, false
		}
		// Prefetch the series. Nothing depends on these loads, so the CPU can overlap their cache
		// misses.
		x.LastT().Load()
		x.After[0].Load()
		out = append(out, x)
	}
	f.scratch.resolveBuf = entry.Reuse(out)
	return out, true
}

// pendingSample is a sample of an entry that has not been accepted or rejected yet.
type pendingSample struct {
	pos   uint32
	s     *seriestable.Series
	fresh *freshSeries // Set if s is nil.
	x     storage.Sample
}

// applySamples applies all samples of the entry in order of position. If the entry mixes floats and
// histograms, it applies them in order of time instead. A series may have both, such as a histogram
// followed by a float stale marker, and because the entry lists each type separately, the marker
// would otherwise be applied first.
func (a *appendOp) applySamples(e *entry.Append) error {
	t := a.f.replicated.table.Load()
	a.fresh = slices.Grow(a.f.scratch.freshBuf, len(e.Series))
	a.f.scratch.freshBuf = entry.Reuse(a.fresh)
	for _, s := range e.Series {
		a.fresh = append(a.fresh, freshSeries{Hashed: t.HashLabels(s.Labels), invalid: !storage.Storable(s.Labels)})
	}
	for i := range a.fresh {
		a.fresh[i].s = t.ByHashed(a.fresh[i].Hashed)
	}
	needsSorting := e.Mixed() && !e.InTimeOrder()
	var all []pendingSample
	if needsSorting {
		all = make([]pendingSample, 0, e.Len())
	}
	next := func(s *seriestable.Series, fresh *freshSeries, x storage.Sample) error {
		u := pendingSample{a.pos, s, fresh, x}
		a.pos++
		if needsSorting {
			all = append(all, u)
			return nil
		}
		return a.applySample(u)
	}
	for _, x := range e.Known.All() {
		if err := next(a.known[a.pos], nil, x); err != nil {
			return err
		}
	}
	for ref, x := range e.Fresh.All() {
		if err := next(nil, &a.fresh[ref], x); err != nil {
			return err
		}
	}
	slices.SortStableFunc(all, func(a, b pendingSample) int { return cmp.Compare(a.x.T, b.x.T) })
	for _, u := range all {
		if err := a.applySample(u); err != nil {
			return err
		}
	}
	slices.Sort(a.dedup.deduplicated)
	slices.SortFunc(a.result.Refused, func(a, b Rejection) int { return cmp.Compare(a.Pos, b.Pos) })
	return nil
}

// applySample validates and deduplicates a sample, and passes it on to admit.
func (a *appendOp) applySample(u pendingSample) error {
	s := u.s
	if s == nil {
		if u.fresh.s == nil {
			// The entry may list the same labels twice.
			u.fresh.s = a.f.replicated.table.Load().ByHashed(u.fresh.Hashed)
		}
		s = u.fresh.s
	}
	if !u.x.Valid() || s == nil && u.fresh.invalid {
		a.reject(u, Invalid)
		return nil
	}
	if a.sender.Replica != 0 && u.x.T <= a.forgottenTo {
		if out, err := a.deduplicateForgotten(u, s); out || err != nil {
			return err
		}
	}
	if a.sender.Replica != 0 && !a.legacy.electsPerSeries {
		return a.elect(u, s)
	}
	if s != nil && a.sender.Replica != 0 {
		if out, err := a.deduplicate(u, s); out || err != nil {
			return err
		}
	}
	return a.admit(u, s)
}

// admit stores or rejects a valid sample that was not deduplicated. s is nil for a new series.
func (a *appendOp) admit(u pendingSample, s *seriestable.Series) error {
	if a.scrape != nil && u.x.IsStale() {
		if due, err := a.isMarkerDue(u, s); !due || err != nil {
			a.result.skipped = append(a.result.skipped, u.pos)
			return err
		}
	}
	var r Reason
	var effect bool
	var err error
	lastT := storage.NoTime
	if s != nil {
		lastT = s.LastT().Load()
		r, effect, err = a.f.admit(&a.gap, s.Ref(), s.Labels, lastT, u.x)
	} else {
		r, effect, err = a.f.admit(&a.gap, nil, u.fresh.Labels, lastT, u.x)
	}
	if err != nil {
		return err
	}
	// An owner may mark only its own series as stale.
	if effect && a.owner != nil && u.x.IsStale() && (s == nil || s.Owner() != a.owner) {
		r, effect = NotOwner, false
	}
	if s == nil && u.x.IsStale() && !a.createsSeries {
		effect = false
	}
	if r != Accepted {
		a.reject(u, r)
	}
	if !effect {
		return nil
	}
	if s == nil {
		s = a.f.replicated.table.Load().AddHashed(u.fresh.Hashed)
		if u.fresh.s = s; u.x.IsStale() {
			a.addLoneMarker(s, u.x.T)
		}
	}
	a.storeSample(s, lastT, u.x, a.sender.Replica)
	return nil
}

func (a *appendOp) reject(u pendingSample, r Reason) {
	a.result.Refused = append(a.result.Refused, Rejection{u.pos, r})
}

// storeSample stores an admitted sample. by is the HA replica that sent it, or 0 for any other
// sender.
func (a *appendOp) storeSample(s *seriestable.Series, lastT int64, x storage.Sample, by dedup.Replica) {
	kind := s.Kind()
	x = typedStaleMarker(x, kind)
	a.app.Append(s.Ref(), s.Labels, x)
	if x.T <= lastT {
		if n := len(a.outOfOrder); n == 0 || a.outOfOrder[n-1] != s.ID {
			a.outOfOrder = append(a.outOfOrder, s.ID)
		}
		return
	}
	a.updatePair(s, lastT, x, by)
	s.LastT().Store(x.T)
	if k := kindOf(x); k != kind {
		a.f.replicated.table.Load().SetKind(s, k)
	}
	owner := a.owner
	if x.IsStale() {
		owner = nil
	}
	if s.Owner() != owner {
		a.f.replicated.table.Load().SetOwner(s, owner)
	}
	a.advanceMaxTime(x.T)
}

// advanceMaxTime raises maxT for a sample that was stored at t.
func (a *appendOp) advanceMaxTime(t int64) {
	if t <= a.f.replicated.maxT.Load() {
		return
	}
	a.f.replicated.maxT.Store(t)
	if a.legacy.splitsWrites {
		a.f.replicated.minValidTime = a.f.lowestValidTime()
	}
}

// applyExemplars adds the entry's exemplars to the ring buffer and counts the rejected ones.
func (a *appendOp) applyExemplars(e *entry.Append) {
	window := a.f.replicated.settings.Load().OutOfOrderWindow
	if a.legacy.lacksExemplarWindow {
		window = 0
	}
	if len(e.Known.Exemplars)+len(e.Fresh.Exemplars) == 0 {
		return
	}
	batch := make([]exemplars.Hashed, 0, exemplars.BatchSize)
	flush := func() {
		rejected := a.f.replicated.exemplars.AddAll(batch, window)
		// Rejections are not reported to HA replicas, because the usual cause is a newer exemplar from
		// the other replica.
		if a.sender.Replica == 0 {
			a.result.Exemplars += uint32(rejected)
		}
		batch = batch[:0]
	}
	add := func(ls labels.Labels, x record.RefExemplar) {
		batch = append(batch, exemplars.Hash(ls, exemplar.Exemplar{Labels: x.Labels, Value: x.V, Ts: x.T, HasTs: true}))
		if len(batch) == exemplars.BatchSize {
			flush()
		}
	}
	for _, x := range e.Known.Exemplars {
		ls := labels.EmptyLabels()
		if s := a.f.replicated.table.Load().ByID(uint64(x.Ref)); s != nil {
			ls = s.Labels
		}
		add(ls, x)
	}
	for _, x := range e.Fresh.Exemplars {
		ls := labels.EmptyLabels()
		s := a.fresh[x.Ref]
		if s.s != nil || !s.invalid && !a.legacy.dropsLoneExemplars {
			ls = s.Labels
		}
		add(ls, x)
	}
	flush()
}

func kindOf(x storage.Sample) seriestable.Kind {
	switch {
	case x.H != nil:
		return seriestable.Histogram
	case x.FH != nil:
		return seriestable.FloatHistogram
	default:
		return seriestable.Float
	}
}

// typedStaleMarker converts a float stale marker to the sample type k of its series. It returns
// other samples unchanged.
func typedStaleMarker(x storage.Sample, k seriestable.Kind) storage.Sample {
	if x.H != nil || x.FH != nil || !value.IsStaleNaN(x.V) {
		return x
	}
	switch k {
	case seriestable.Histogram:
		return storage.Sample{ST: x.ST, T: x.T, H: &histogram.Histogram{Sum: x.V}}
	case seriestable.FloatHistogram:
		return storage.Sample{ST: x.ST, T: x.T, FH: &histogram.FloatHistogram{Sum: x.V}}
	default:
		return x
	}
}
