// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"testing"

	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

func TestOneScrapePerInterval(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: 3600e9}))
	const every = 10_000
	scrape := func(by uint64, at int64) (samples int) {
		out := commit(t, f, l, func(b *Batch) {
			b.SetWriteOptions(entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 7, By: by, At: at, Every: every}})
			b.Series(name("ms"))
			b.Add(storage.Sample{T: at, V: float64(by)})
		})
		return out.Floats
	}
	for _, c := range []struct {
		by    uint64
		at    int64
		taken bool
		why   string
	}{
		{1, 0, false, ""},
		{2, 1, true, "both nodes scrape during a handover"},
		{2, -1, true, "the second node's clock is behind"},
		{1, 9_000, false, "a node never conflicts with itself"},
		{1, 10_000, false, "the same node is back on schedule"},
		{2, 20_003, false, "the target has moved"},
		{1, 20_000, true, "the previous owner is late"},
		{3, 30_000, false, "the target moves again"},
		{1, 39_000, false, "the target moves back"},
		{2, 36_000, true, ""},
		{2, 3_600_000, false, "all clocks are ahead"},
		{3, 60_000, false, "the clocks are corrected"},
		{1, 60_000, true, ""},
	} {
		want := 1
		if c.taken {
			want = 0
		}
		require.Equal(t, want, scrape(c.by, base+c.at), "%d at %d: %s", c.by, c.at, c.why)
	}

	restored := newFSM(t, persist(t, f))
	slot := entry.ScrapeSlot{Target: 7, By: 1, At: base + 60_000, Every: every}
	require.True(t, restored.isSlotTaken(slot), "slots must survive a snapshot")
	slot.By = 3
	require.False(t, restored.isSlotTaken(slot))

	put(t, f, l, name("later"), base+24*3600_000, 1)
	l.apply(t, entry.EncodeCutoff(0))
	require.Empty(t, f.Values(kv.ScrapeSlots.Prefix()), "targets that are no longer scraped must expire")
}

func TestLateScrapeTakesItsOwnInterval(t *testing.T) {
	f, l := newFSMAtLevel(t, entry.Level)
	slot := func(at int64) entry.ScrapeSlot {
		return entry.ScrapeSlot{Target: 7, Job: "j", By: 1, At: base + at, Late: at % 10_000, Every: 10_000}
	}
	commit(t, f, l, func(b *Batch) {
		b.SetWriteOptions(entry.WriteOptions{Slot: slot(8000)})
		b.Series(name("up"))
		b.Add(storage.Sample{T: base + 8000, V: 1})
	})
	require.True(t, f.ScrapedSince(slot(0)))
	require.False(t, f.ScrapedSince(slot(10_000)))
}

// Two nodes scrape a target in the same interval before either learns of the other. A LogReader
// returns only the scrape that was stored.
func TestLogReaderOmitsDuplicateScrape(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	for by := range uint64(2) {
		e := &entry.Append{
			Claim:  entry.WriteOptions{Slot: entry.ScrapeSlot{Target: 7, By: by, At: base + int64(by), Every: 1000}},
			Series: []record.RefSeries{refSeries(0, name("ms"))},
		}
		e.Fresh.Floats = []record.RefSample{{Ref: 0, T: base + int64(by), V: 1}}
		require.Equal(t, by == 1, l.apply(t, e.Encode()).Taken)
	}
	got, rejected, _ := readAll(t, f.NewLogReader(), 1, l.entries)
	require.Equal(t, []string{line("ms", base, 1)}, got.lines)
	require.Equal(t, 1, rejected)
}

func jobSlot(job string, target uint64, at int64) entry.ScrapeSlot {
	slot := slotAt(target, at)
	slot.Job, slot.By = job, slot.By+1 // ScrapedSince asks as process 0.
	return slot
}

func TestEachJobHasItsOwnSlots(t *testing.T) {
	for level, want := range map[uint32]string{levelJobSlots - 1: "", levelJobSlots: "1=1"} {
		s := newScrapeTest(t)
		s.l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: level}))
		s.scrape(jobSlot("a", 1, 0), "x")
		require.Equal(t, want == "", s.f.ScrapedSince(jobSlot("b", 1, 1)))
		s.scrape(jobSlot("b", 1, 1), "y")
		s.scrape(jobSlot("b", 1, 2), "y")
		s.expect("x", "0=1")
		s.expect("y", want)
	}
}

func TestSlotsSurviveTheRiseOfTheLevel(t *testing.T) {
	s := newScrapeTest(t)
	s.scrape(jobSlot("b", 2, 0), "y")
	s.scrape(jobSlot("a", 2, 10), "x")
	s.scrape(jobSlot("a", 1, 10), "moving")
	s.l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelJobSlots}))
	s.scrape(jobSlot("a", 1, 11), "moving")
	s.scrape(jobSlot("b", 2, 11), "y")
	s.expect("moving", "10=1")
	s.expect("y", "0=1 11=1")
	require.Len(t, s.f.Values(kv.ScrapeSlots.Prefix()), 2)
}

func TestTargetMovesToAnotherJob(t *testing.T) {
	s := newScrapeTest(t)
	s.l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelJobSlots}))
	s.scrape(jobSlot("old", 1, 0), "kept", "dropped")
	s.scrape(jobSlot("new", 1, 9), "kept")
	s.scrape(jobSlot("old", 1, 10)) // The leader ends the target of the old job.
	s.expect("kept", "0=1 9=1")
	s.expect("dropped", "0=1 10=NaN")
}
