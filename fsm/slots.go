// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"encoding/binary"
	"slices"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// While a target moves from one node to another, both may scrape it. Scrape slots
// (entry.ScrapeSlot) ensure that only the first scrape of each interval is stored. To that end, the
// key-value store records which nodes have recently scraped each target.

const (
	// maxSpanMillis is how far back a node's scrapes are remembered. It covers the time that
	// another node may need to commit a competing scrape.
	maxSpanMillis = 15_000
	// maxSpansPerTarget limits the spans that are kept for one target.
	maxSpansPerTarget = 4
	spanBytes         = 3 * 8
)

// scrapeSpan is a period in which one process scraped a target at every interval.
type scrapeSpan struct {
	By       uint64 // See entry.ScrapeSlot.By.
	From, To int64  // When the first and the last scrape were due, in milliseconds.
}

// scrapeSpans holds the spans of each target, least recently extended first.
var scrapeSpans = kv.BindMap(kv.ScrapeSlots, kv.Codec[[]scrapeSpan]{
	Encode: func(spans []scrapeSpan) ([]byte, error) {
		b := make([]byte, 0, spanBytes*len(spans))
		for _, x := range spans {
			for _, field := range [...]uint64{x.By, uint64(x.From), uint64(x.To)} {
				b = binary.LittleEndian.AppendUint64(b, field)
			}
		}
		return b, nil
	},
	Decode: func(b []byte) ([]scrapeSpan, error) {
		spans := make([]scrapeSpan, len(b)/spanBytes)
		for i := range spans {
			field := func(n int) uint64 { return binary.LittleEndian.Uint64(b[spanBytes*i+8*n:]) }
			spans[i] = scrapeSpan{By: field(0), From: int64(field(1)), To: int64(field(2))}
		}
		return spans, nil
	},
})

// spansKey returns the key of the spans that s competes with.
func (f *FSM) spansKey(s entry.ScrapeSlot) kv.Key[[]scrapeSpan] {
	if f.legacy().jobsShareSlots {
		return scrapeSpans.Key(kv.HexID(s.Target))
	}
	return scrapeSpans.Key(jobTargetID(s))
}

// isSlotTaken reports whether another process has already scraped the target in the interval of s.
func (f *FSM) isSlotTaken(s entry.ScrapeSlot) bool {
	if s.Target == 0 {
		return false
	}
	due := s.At - s.Late
	spans, _, _ := f.spansKey(s).Get(&f.replicated.values)
	return slices.ContainsFunc(spans, func(x scrapeSpan) bool {
		return x.By != s.By && due-x.From > -s.Every/2 && due-x.To < s.Every/2
	})
}

// takeSlot records a scrape. It must be called from the apply goroutine.
func (f *FSM) takeSlot(s entry.ScrapeSlot) {
	if s.Target == 0 {
		return
	}
	due := s.At - s.Late
	key := f.spansKey(s)
	spans, _, _ := key.Get(&f.replicated.values)
	adjacent := slices.IndexFunc(spans, func(x scrapeSpan) bool {
		return x.By == s.By && due >= x.From-s.Every*3/2 && due <= x.To+s.Every*3/2
	})
	span := scrapeSpan{By: s.By, From: due, To: due}
	if adjacent >= 0 {
		span.From, span.To = min(spans[adjacent].From, due), max(spans[adjacent].To, due)
		span.From = max(span.From, span.To-maxSpanMillis)
		spans = slices.Delete(spans, adjacent, adjacent+1)
	}
	spans = append(spans, span)
	setValue(&f.replicated.values, key, spans[max(0, len(spans)-maxSpansPerTarget):])
}

// expireSlots removes the targets that were last scraped before the given time. It must be called
// from the apply goroutine.
func expireSlots(t *kvTable, before int64) {
	if before <= 0 {
		return // There are no samples yet.
	}
	var changes kv.Changes
	for _, target := range scrapeSpans.List(t) {
		if !slices.ContainsFunc(target.Value, func(x scrapeSpan) bool { return x.To >= before }) {
			scrapeSpans.Delete(&changes, target.ID)
		}
	}
	t.apply(changes)
}
