// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sort"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
)

// A stale marker creates its series, because the samples before it may still arrive, or may belong to
// a series that was forgotten. Such a series has ended, and must not take the place of a live one for
// an hour, so it is forgotten early. That is done in batches, because it scans the table and makes
// admission look up the samples up to the marker's time.

const (
	// Series that only have a marker are forgotten once they exceed 1/loneMarkerDivisor of the table.
	loneMarkerDivisor = 64
	// loneMarkerSize is the size of a record in kv.LoneMarkers.
	loneMarkerSize = 16
	// minLoneMarkersPerFreeze keeps a small table from freezing the memtable for every marker.
	minLoneMarkersPerFreeze = 10_000
)

// storesLoneMarkers reports whether a stale marker in e creates its series. The markers of an HA
// replica end only that replica's samples, and an owner marks only series that it owns. For
// scrapes, see isMarkerDue.
func (f *FSM) storesLoneMarkers(e *entry.Append) bool {
	return !f.legacy().dropsLoneMarkers && e.Replica == "" && e.Claim.Owner == "" && e.Claim.Slot.Target == 0
}

// addLoneMarker records that a stale marker at t has created s.
func (a *appendOp) addLoneMarker(s *seriestable.Series, t int64) {
	a.loneMarkers = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(a.loneMarkers, s.ID), uint64(t))
}

// recordLoneMarkers adds the entry's lone markers to the list, and forgets their series if the list
// is full.
func (a *appendOp) recordLoneMarkers() {
	if len(a.loneMarkers) == 0 && (len(a.outOfOrder) == 0 || !kv.LoneMarkers.Exists(a.f)) {
		return
	}
	// The list grows with the series table, so an entry must not copy or scan it without need.
	// Appending is safe, because readers of the stored value do not look beyond its length.
	list, _, _ := kv.LoneMarkers.Get(a.f)
	list = append(list, a.loneMarkers...)
	// Remote write needs the series to send the samples that refer to it by ID.
	list = withoutLoneMarkers(list, a.outOfOrder)
	if int64(len(list)/loneMarkerSize) > a.f.SeriesCount()/loneMarkerDivisor {
		a.f.forgetLoneMarkers(list)
		list = nil
	}
	a.f.replicated.values.put(map[string][]byte{kv.LoneMarkers.Name(): list})
}

// withoutLoneMarkers returns list without the records of the given series, or nil if no record is
// left. It sorts ids, and does not modify list. The records are sorted by ID, because each was added
// when its series was created.
func withoutLoneMarkers(list []byte, ids []uint64) []byte {
	slices.Sort(ids)
	var kept []byte
	rest := list
	for _, id := range ids {
		at, found := sort.Find(len(rest)/loneMarkerSize, func(i int) int {
			return cmp.Compare(id, binary.LittleEndian.Uint64(rest[i*loneMarkerSize:]))
		})
		if !found {
			continue
		}
		if kept == nil {
			kept = make([]byte, 0, len(list))
		}
		kept, rest = append(kept, rest[:at*loneMarkerSize]...), rest[(at+1)*loneMarkerSize:]
	}
	switch {
	case len(kept)+len(rest) == 0:
		return nil
	case kept == nil:
		return list
	}
	return append(kept, rest...)
}

// forgetLoneMarkers drops the series in list whose newest sample is still the marker.
func (f *FSM) forgetLoneMarkers(list []byte) {
	t, ended, times := f.replicated.table.Load(), map[*seriestable.Series]bool{}, map[int64]bool{}
	for record := range slices.Chunk(list, loneMarkerSize) {
		s, at := t.ByID(binary.LittleEndian.Uint64(record)), int64(binary.LittleEndian.Uint64(record[8:]))
		if s != nil && s.LastT().Load() == at {
			ended[s], times[at] = true, true
			f.replicated.storedTo = max(f.replicated.storedTo, at)
		}
	}
	n := t.Drop(func(ls labels.Labels, lastT int64) bool { return times[lastT] && ended[t.ByLabels(ls)] })
	f.afterSeriesDropped(n)
	f.scratch.droppedSinceFreeze += int64(n)
	if f.scratch.droppedSinceFreeze >= minLoneMarkersPerFreeze {
		f.freezeAfterDrop(0)
	}
}
