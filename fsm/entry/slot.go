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
	// series, so that any node can mark them as stale. It needs LevelScrapedSeries.
	Job string
	// TrackTimestamps also records the series whose samples have their own timestamps, like
	// track_timestamps_staleness. It needs a Job.
	TrackTimestamps bool
}

func (s ScrapeSlot) encode(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, s.Target)
	b = binary.LittleEndian.AppendUint64(b, s.By)
	b = binary.AppendVarint(binary.AppendVarint(b, s.At), s.Every)
	if s.Job == "" {
		return b
	}
	if b = AppendString(b, s.Job); s.TrackTimestamps {
		return append(b, 1)
	}
	return append(b, 0)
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
		if s.TrackTimestamps = flags == 1; s.Job == "" || s.Target == 0 || flags > 1 {
			return ScrapeSlot{}, ErrFormat
		}
	}
	return s, Done(&d)
}
