// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"

	"github.com/prometheus/prometheus/tsdb/encoding"
)

// ScrapeSlot identifies an append as one scrape of a target.
//
// While a target moves between nodes, both may briefly scrape it. The first scrape in the log wins
// its interval, and the other node's scrape in that interval is discarded entirely. Otherwise
// adjacent samples would come from two unrelated scrapes, and a counter could appear to decrease.
type ScrapeSlot struct {
	Target uint64 // Hash of the target, or 0 if the append is not a scrape.
	By     uint64 // Identifies the process that scraped: one run of one node.
	At     int64  // Scrape time in milliseconds.
	Every  int64  // Scrape interval in milliseconds.

	// Job is the name of the target's job. If it is set, the state machine records the target's
	// series, so that any node can mark them as stale. Only the scrapes of the same job compete for
	// an interval.
	Job string
	// TrackTimestamps also records the series whose samples have their own timestamps, like
	// track_timestamps_staleness. It needs a Job.
	TrackTimestamps bool

	// Late is the time in milliseconds from the start of the interval to At. Without it, a scrape
	// near the end of its interval would take the next one. It needs a Job.
	Late int64
	// Untracked lists the series whose own timestamp happens to equal At, as the big-endian results
	// of labels.StableHash. It needs a Job.
	Untracked string
}

// Flags of an encoded ScrapeSlot.
const (
	slotTracksTimestamps = 1 << iota
	slotExtended         // Late and Untracked follow.
)

func (s ScrapeSlot) encode(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, s.Target)
	b = binary.LittleEndian.AppendUint64(b, s.By)
	b = binary.AppendVarint(binary.AppendVarint(b, s.At), s.Every)
	if s.Job == "" {
		return b
	}
	b = AppendString(b, s.Job)
	var flags byte
	if s.TrackTimestamps {
		flags = slotTracksTimestamps
	}
	if s.Late == 0 && s.Untracked == "" {
		return append(b, flags)
	}
	b = binary.AppendVarint(append(b, flags|slotExtended), s.Late)
	return AppendString(b, s.Untracked)
}

func decodeSlot(p []byte) (ScrapeSlot, error) {
	if len(p) < 16 {
		return ScrapeSlot{}, ErrFormat
	}
	d := encoding.Decbuf{B: p[16:]}
	s := ScrapeSlot{Target: binary.LittleEndian.Uint64(p), By: binary.LittleEndian.Uint64(p[8:]), At: d.Varint64(), Every: d.Varint64()}
	if d.Len() > 0 {
		s.Job = ReadString(&d)
		flags := d.Byte()
		s.TrackTimestamps = flags&slotTracksTimestamps != 0
		if flags&slotExtended != 0 {
			s.Late, s.Untracked = d.Varint64(), ReadString(&d)
		}
		unknownFlags := flags > slotTracksTimestamps|slotExtended
		if s.Job == "" || s.Target == 0 || unknownFlags || len(s.Untracked)%8 != 0 {
			return ScrapeSlot{}, ErrFormat
		}
	}
	return s, Done(&d)
}
