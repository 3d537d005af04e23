// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tombstones"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
)

// unknownWindow replaces an out-of-order window that is lost, until the leader proposes the
// configured one. It is wide, because losing a sample is worse than storing a rejected one.
const unknownWindow = 10 * 365 * 24 * time.Hour

// Salvager applies log entries to a state machine that lacks samples or earlier entries. It is only
// for forced recovery, because the result differs from the state of other nodes.
//
// Entries refer to series by ID, and each new series takes the next ID. If an incomplete state
// created one series more or less than the original, it would store all later samples under the
// wrong labels. As soon as that is possible, the Salvager therefore translates the IDs that it
// knows into labels, and reports the samples of all other IDs as lost.
//
// Its methods must be called from the apply goroutine.
type Salvager struct {
	// Lost holds the time ranges in which the state may lack samples.
	Lost tombstones.Intervals

	f       *FSM
	later   []snapshot.Series
	names   map[uint64]labels.Labels // By ID in the log. Nil while the series table has those IDs.
	skipped bool                     // Whether entries are missing.
	decoded entry.Append
}

// NewSalvager returns a Salvager for f, whose tables must be complete as of its applied index.
// later holds series from later states. Their IDs also hold for earlier entries, because none is
// reused.
func NewSalvager(f *FSM, later []snapshot.Series) *Salvager { return &Salvager{f: f, later: later} }

// Skip continues after the entries from first to last, which are lost. next is the readable part of
// a later state, and may be nil. Skip reports whether next lists all deletes among those entries.
func (s *Salvager) Skip(first, last uint64, next *snapshot.State) (deletesKnown bool, err error) {
	s.skipped = true
	s.stopUsingIDs()
	if next == nil {
		if s.f.Settings().ClusterID == "" {
			err = s.f.applySettings(entry.Settings{MinVersion: s.f.Level(), OutOfOrderWindow: unknownWindow})
		}
		return false, err
	}
	var rules kv.Changes
	groups := kv.BindJSONMap[json.RawMessage](kv.StoredRuleGroups)
	for _, group := range groups.List(kv.Snapshot(next.Values)) {
		if group.Err == nil {
			groups.Set(&rules, group.ID, group.Value)
		}
	}
	s.f.replicated.values.apply(rules)
	s.adoptPushedConfig(kv.Snapshot(next.Values))
	h := next.Header
	s.f.replicated.store.SetCutoff(h.Cutoff)
	for _, d := range h.Deletes {
		if first <= d.Index && d.Index <= last {
			if err := s.deleteSamples(d.Payload); err != nil {
				return false, err
			}
		}
	}
	return h.DeletesSince != nil && *h.DeletesSince < first, s.f.applySettings(h.Settings)
}

// adoptPushedConfig replaces the versions of the pushed configuration with those of a later state.
func (s *Salvager) adoptPushedConfig(next kv.Snapshot) {
	values := kv.PushedConfig.Snapshot(next)
	if len(values) == 0 { // They may be in the unreadable part.
		return
	}
	for key := range kv.PushedConfig.Snapshot(s.f) {
		if _, kept := values[key]; !kept {
			values[key] = nil
		}
	}
	var changes kv.Changes
	kv.PushedConfig.SetEncoded(&changes, values)
	s.f.replicated.values.apply(changes)
}

func (s *Salvager) deleteSamples(payload []byte) error {
	x, err := entry.Decode(entry.KindDelete, payload, nil)
	if err != nil {
		return err
	}
	d := x.(entry.Delete)
	return s.f.replicated.store.DeleteMatching(storage.Deletion{Mint: d.Mint, Maxt: d.Maxt, Selectors: d.Selectors, Except: d.Except})
}

// Apply is like FSM.Apply.
func (s *Salvager) Apply(index, term uint64, b []byte) error {
	complete := s.names == nil && len(s.Lost) == 0
	if !complete && entry.KindOf(b) == entry.KindAppend {
		return s.applyAppend(index, term, b)
	}
	level := s.f.Settings().MinVersion
	s.f.Apply(index, term, b)
	if settings := s.f.Settings(); s.skipped && settings.MinVersion < level {
		settings.MinVersion = level // Skip has adopted a later level, and tables cannot be converted back.
		s.f.replicated.settings.Store(&settings)
	}
	return s.f.Err()
}

func (s *Salvager) applyAppend(index, term uint64, b []byte) error {
	e := &s.decoded
	_, payload, err := entry.Open(b)
	if err == nil {
		err = e.Decode(payload)
	}
	if err != nil {
		return err
	}
	if s.names == nil && s.dependsOnLostSamples(e) {
		s.stopUsingIDs()
	}
	if s.names != nil {
		s.translate(e)
	}
	if s.skipped {
		// Long-term storage can reconcile an outdated or absent catalog with the bucket, but not a
		// catalog that has only some of its changes.
		maps.DeleteFunc(e.Claim.Values, func(key string, _ []byte) bool {
			return strings.HasPrefix(key, HistoryPrefix) || key == kv.UploadPosition.Name()
		})
	}
	s.f.replicated.store.SetPosition(index)
	s.f.replicated.terms.add(index, term, b)
	return s.f.applyAppend(term, e, &Result{})
}

// dependsOnLostSamples reports whether a lost sample may have decided if e changes the series
// table.
func (s *Salvager) dependsOnLostSamples(e *entry.Append) bool {
	isLost := func(t int64) bool {
		return t <= s.f.replicated.storedTo && slices.ContainsFunc(s.Lost, func(lost tombstones.Interval) bool {
			return t >= lost.Mint-2*neighborReach && t <= lost.Maxt+2*neighborReach
		})
	}
	advances := func(series *seriestable.Series, t int64) bool { return series == nil || t > series.LastT().Load() }
	t := s.f.replicated.table.Load()
	for ref, x := range e.Known.All() {
		if isLost(x.T) && advances(t.ByID(uint64(ref)), x.T) {
			return true
		}
	}
	for ref, x := range e.Fresh.All() {
		if isLost(x.T) && advances(t.ByLabels(e.Series[ref].Labels), x.T) {
			return true
		}
	}
	return false
}

func (s *Salvager) stopUsingIDs() {
	if s.names != nil {
		return
	}
	s.names = map[uint64]labels.Labels{}
	for _, x := range s.later {
		s.names[x.ID] = x.Labels
	}
	for x := range s.f.replicated.table.Load().Newest(0) {
		s.names[x.ID] = x.Labels
	}
}

// translate makes all samples of e refer to their series by labels. It drops the exemplars that
// refer to an ID.
func (s *Salvager) translate(e *entry.Append) {
	refs := map[chunks.HeadSeriesRef]chunks.HeadSeriesRef{}
	for id, x := range e.Known.All() {
		ls, known := s.names[uint64(id)]
		if !known {
			s.loseSample(x.T)
			continue
		}
		ref, listed := refs[id]
		if !listed {
			ref = chunks.HeadSeriesRef(len(e.Series))
			refs[id], e.Series = ref, append(e.Series, record.RefSeries{Ref: ref, Labels: ls})
		}
		e.Fresh.Add(ref, x)
	}
	e.Known.Reset()
}

// loseSample adds t to s.Lost. It extends a nearby range, so that the list stays short.
func (s *Salvager) loseSample(t int64) {
	lost := tombstones.Interval{Mint: t, Maxt: t}
	for _, r := range s.Lost {
		switch {
		case r.InBounds(t):
			return
		case t >= r.Mint-minHorizon && t <= r.Maxt+minHorizon:
			lost = tombstones.Interval{Mint: min(lost.Mint, r.Mint), Maxt: max(lost.Maxt, r.Maxt)}
		}
	}
	s.Lost = blockfile.AddInterval(s.Lost, lost)
}

// SamplesAdded records that storage has samples up to maxT that were not applied to the tables.
func (s *Salvager) SamplesAdded(maxT int64) {
	if s.names != nil { // Otherwise the tables are complete, and account for all samples.
		s.f.replicated.maxT.Store(max(s.f.replicated.maxT.Load(), maxT))
		s.f.replicated.storedTo = max(s.f.replicated.storedTo, maxT)
		s.f.replicated.minValidTime = s.f.lowestValidTime()
	}
}

// Finish records for the bucket that the local samples are incomplete. Queries then read the lost
// ranges from the bucket too, and no uploaded block is replaced with local samples.
func (s *Salvager) Finish(now time.Time) {
	if n := len(s.Lost); n > 0 {
		s.f.raiseHistoryKept(min(s.Lost[n-1].Maxt, max(s.f.MaxTime(), now.UnixMilli())) + 1)
	}
}
