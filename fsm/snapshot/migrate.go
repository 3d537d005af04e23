// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshot

import (
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// This file reads what only the snapshots of earlier releases contain.

// segmentsVersion is the first version with label segments.
const segmentsVersion = 6

// hasSegments reports whether the memtable files of the snapshot may refer to label segments.
func (m Manifest) hasSegments() bool { return m.Version >= segmentsVersion }

// readSeries reads a stateSeries section: the number of series, followed by the ID, newest timestamp,
// kind and labels of each.
func readSeries(p []byte, add func(Series)) error {
	d := encoding.Decbuf{B: p}
	dec := record.NewDecoder(nil, nil)
	for n := d.Uvarint(); n > 0 && d.Err() == nil; n-- {
		add(Series{ID: d.Uvarint64(), LastT: d.Varint64(), Kind: d.Byte(), Labels: dec.DecodeLabels(&d)})
	}
	return entry.Done(&d)
}

// CatchUpState returns m.CatchUp, or the worst case if the manifest does not record it.
func (m Manifest) CatchUpState() CatchUpState {
	if m.CatchUp == nil {
		return CatchUpState{SuspectUpTo: m.Index, LastCleanup: m.Index}
	}
	return *m.CatchUp
}

// trustsPosition reports whether the position of the offered block o can be compared with the index
// of the base.
//
// Releases up to 0.7.0 could record too low a position, but only for appended samples and not for
// imported ones. It therefore still holds for a block that is too old for any append after the base.
// Otherwise a node that was absent during the upgrade would download all blocks.
func (c *CatchUp) trustsPosition(o blocks.Files) bool {
	if c.offer.CatchUpState().SuspectUpTo <= c.base.Index() {
		return true
	}
	base, offered := c.base.header, c.header
	window := max(base.Settings.OutOfOrderWindow, offered.Settings.OutOfOrderWindow, checkedBeforeAbsence)
	oldestAppend := earlier(min(base.MaxT, offered.MaxT), window)
	return o.MaxTime <= oldestAppend
}
