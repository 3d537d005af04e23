// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/internal/coordination/kv"
)

// From entry.LevelLoneMarkers on, a stale marker creates its series, because the samples before it
// may still arrive, or may belong to a series that was forgotten. Such a series has ended, and must
// not take the place of a live one for an hour, so it is forgotten early. That is done in batches,
// because it scans the table and makes admission look up the samples up to the marker's time.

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
	return f.Settings().MinVersion >= entry.LevelLoneMarkers && e.Replica == "" && e.Claim.Owner == "" && e.Claim.Slot.Target == 0
}

// addLoneMarker records that a stale marker at t has created s.
func (a *appendOp) addLoneMarker(s *table.Series, t int64) {
	a.loneMarkers = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(a.loneMarkers, s.ID), uint64(t))
}

// recordLoneMarkers adds the entry's lone markers to the list, and forgets their series if the list
// is full.
func (a *appendOp) recordLoneMarkers() {
	if len(a.loneMarkers) == 0 && (len(a.outOfOrder) == 0 || !kv.LoneMarkers.Exists(a.f)) {
		return
	}
	before, _, _ := kv.LoneMarkers.Get(a.f)
	list := slices.Concat(before, a.loneMarkers)
	if len(a.outOfOrder) > 0 {
		// Remote write needs the series to send the samples that refer to it by ID.
		list = removeLoneMarkers(list, a.outOfOrder)
	}
	if int64(len(list)/loneMarkerSize) > a.f.SeriesCount()/loneMarkerDivisor {
		a.f.forgetLoneMarkers(list)
		list = nil
	}
	a.f.values.put(map[string][]byte{kv.LoneMarkers.Name(): list})
}

// removeLoneMarkers removes the records of the given series from list in place, and sorts ids. It
// returns nil if no record is left.
func removeLoneMarkers(list []byte, ids []uint64) []byte {
	slices.Sort(ids)
	kept := list[:0]
	for record := range slices.Chunk(list, loneMarkerSize) {
		if _, found := slices.BinarySearch(ids, binary.LittleEndian.Uint64(record)); !found {
			kept = append(kept, record...)
		}
	}
	if len(kept) == 0 {
		return nil
	}
	return kept
}

// forgetLoneMarkers drops the series in list whose newest sample is still the marker.
func (f *FSM) forgetLoneMarkers(list []byte) {
	t, ended, times := f.table.Load(), map[*table.Series]bool{}, map[int64]bool{}
	for record := range slices.Chunk(list, loneMarkerSize) {
		s, at := t.ByID(binary.LittleEndian.Uint64(record)), int64(binary.LittleEndian.Uint64(record[8:]))
		if s != nil && s.LastT().Load() == at {
			ended[s], times[at] = true, true
			f.storedTo = max(f.storedTo, at)
		}
	}
	n := t.Drop(func(ls labels.Labels, lastT int64) bool { return times[lastT] && ended[t.ByLabels(ls)] })
	f.afterSeriesDropped(n)
	if f.droppedSinceFreeze += int64(n); f.droppedSinceFreeze >= minLoneMarkersPerFreeze {
		f.freezeAfterDrop(0)
	}
}
