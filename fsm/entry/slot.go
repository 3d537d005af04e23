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
}

func (s ScrapeSlot) encode(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, s.Target)
	b = binary.LittleEndian.AppendUint64(b, s.By)
	return binary.AppendVarint(binary.AppendVarint(b, s.At), s.Every)
}

func decodeSlot(p []byte) (ScrapeSlot, error) {
	if len(p) < 16 {
		return ScrapeSlot{}, ErrFormat
	}
	d := encoding.Decbuf{B: p[16:]}
	s := ScrapeSlot{Target: binary.LittleEndian.Uint64(p), By: binary.LittleEndian.Uint64(p[8:]), At: d.Varint64(), Every: d.Varint64()}
	return s, Done(&d)
}
