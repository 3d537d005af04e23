// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

// scrapeTest writes scrapes at level 13. Every scrape comes from a new process.
type scrapeTest struct {
	testing.TB
	f *FSM
	l *raftLog
}

func newScrapeTest(t testing.TB) scrapeTest {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelScrapedSeries, OutOfOrderWindow: time.Hour}))
	return scrapeTest{t, f, l}
}

// slotAt returns the slot of a target with an interval of 10 ms.
func slotAt(target uint64, at int64) entry.ScrapeSlot {
	return entry.ScrapeSlot{Target: target, By: uint64(at), At: base + at, Every: 10, Job: "job"}
}

func (s scrapeTest) scrapeWith(slot entry.ScrapeSlot, fill func(*Batch)) {
	out := commit(s, s.f, s.l, func(b *Batch) {
		b.SetWriteOptions(entry.WriteOptions{Slot: slot})
		fill(b)
		b.Series(name(fmt.Sprint("up", slot.Target, slot.Job)))
		b.UseSeriesReserve()
		b.Add(storage.Sample{T: slot.At, V: 1})
		b.MarkMissingSeries()
	})
	require.Empty(s, out.Refused)
}

// scrape stores the named series. A leading "-" stands for a stale marker of the scrape loop.
func (s scrapeTest) scrape(slot entry.ScrapeSlot, names ...string) {
	s.scrapeWith(slot, func(b *Batch) {
		for _, n := range names {
			x := storage.Sample{T: slot.At, V: 1}
			if n[0] == '-' {
				n, x.V = n[1:], staleNaN
			}
			b.Series(name(n))
			b.Add(x)
		}
	})
}

func (s scrapeTest) expect(series, samples string) {
	s.Helper()
	require.Equal(s, samples, floatsOf(s, s.f, name(series)), series)
}

func TestScrapeMarksMissingSeries(t *testing.T) {
	s := newScrapeTest(t)
	s.scrape(slotAt(1, 0), "a", "b", "c")
	s.scrape(slotAt(1, 10), "b", "c")
	s.f = newFSM(t, persist(t, s.f))
	s.l.leader = s.f
	s.scrape(slotAt(1, 20), "-a", "c") // The first loop is back, and repeats a marker.
	s.scrape(slotAt(1, 30), "-never")  // A failed scrape.
	s.scrape(slotAt(1, 40), "a")
	s.expect("a", "0=1 10=NaN 40=1")
	s.expect("b", "0=1 10=1 20=NaN")
	s.expect("c", "0=1 10=1 20=1 30=NaN")
	require.EqualValues(t, 4, s.f.SeriesCount())
}

// A reload replaces a loop. On a slow node, the old loop's markers can have the time of the new loop's
// scrape.
func TestMarkerAtTheTimeOfAScrapeKeepsTheRecord(t *testing.T) {
	s := newScrapeTest(t)
	s.scrape(slotAt(1, 0), "a")
	commit(t, s.f, s.l, func(b *Batch) {
		b.SetWriteOptions(entry.WriteOptions{Slot: slotAt(1, 10)})
		b.Series(name("a"))
		b.Add(storage.Sample{T: base + 10, V: staleNaN})
		s.scrape(slotAt(1, 10), "a") // Applied only after the marker has passed the local checks.
	})
	s.scrape(slotAt(1, 20))
	s.expect("a", "0=1 10=1 20=NaN")
}

// Snapshots hold the records, and nodes of different versions compare their digests.
func TestGoldenMarkerState(t *testing.T) {
	s := newScrapeTest(t)
	s.scrape(slotAt(1, 0), numbered(0, 200)...)
	s.scrape(slotAt(1, 10), numbered(5, 150)...)
	put(t, s.f, s.l, name("lone"), base, staleNaN)
	golden(t, "state-markers", entry.EncodeValues(s.f.Values(""), nil))
}

func TestScrapeLeavesSeriesOfOtherTargets(t *testing.T) {
	s := newScrapeTest(t)
	s.scrape(slotAt(1, 0), "moved", "moved2")
	s.scrape(slotAt(2, 5), "moved", "moved2")
	s.scrape(slotAt(1, 10), "-moved2")
	s.scrape(slotAt(1, 20))
	s.scrape(slotAt(2, 25), "moved")
	s.expect("moved", "0=1 5=1 25=1")
	s.expect("moved2", "0=1 5=1 25=NaN")
	sent, _, _ := readAll(t, s.f.NewLogReader(), 1, s.l.entries)
	require.Len(t, sent.lines, 5+6, "remote write must get the stored samples and no others")

	// Two jobs may scrape the same target and keep different metrics.
	other := slotAt(1, 31)
	other.Job, other.By = "other", 30
	s.scrape(slotAt(1, 30), "x")
	s.scrape(other, "y")
	s.expect("x", "30=1")
}

func TestScrapeWithOwnTimestamps(t *testing.T) {
	for track, want := range map[bool]string{false: "-5=1", true: "-5=1 20=NaN"} {
		s := newScrapeTest(t)
		for at := int64(0); at <= 20; at += 10 {
			slot := slotAt(1, at)
			slot.TrackTimestamps = track
			s.scrapeWith(slot, func(b *Batch) {
				if at < 20 { // The repeated sample stays out of the log.
					b.Series(name("own"))
					b.Add(storage.Sample{T: base - 5, V: 1})
				}
			})
		}
		s.expect("own", want)
	}
}

// The timestamps of a target lag by 25 ms, so the marker of a failed scrape rejects its next sample.
func TestRejectedSampleEarnsNoMarker(t *testing.T) {
	for level, want := range map[uint32]string{levelJobSlots - 1: "-25=1 10=NaN 30=NaN", levelJobSlots: "-25=1 10=NaN 15=1"} {
		s := newScrapeTest(t)
		s.l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: level}))
		for at := int64(0); at <= 40; at += 10 {
			slot := slotAt(1, at)
			slot.TrackTimestamps = true
			commit(t, s.f, s.l, func(b *Batch) {
				b.SetWriteOptions(entry.WriteOptions{Slot: slot})
				b.MarkMissingSeries()
				if at%20 == 0 {
					b.Series(name("current"))
					b.Add(storage.Sample{T: slot.At - 1, V: 1})
					b.Series(name("lagging"))
					b.Add(storage.Sample{T: slot.At - 25, V: 1})
				}
			})
		}
		s.expect("current", "-1=1 10=NaN 19=1 30=NaN 39=1")
		s.expect("lagging", want)
	}
}

func TestScrapeMarksHistogram(t *testing.T) {
	s := newScrapeTest(t)
	for _, at := range []int64{0, 10} {
		s.scrapeWith(slotAt(1, at), func(b *Batch) {
			b.Series(name("h"))
			b.Add(storage.Sample{T: base + at, H: &histogram.Histogram{}})
		})
	}
	s.scrape(slotAt(1, 20))
	got, err := s.f.samplesOf(name("h"), base, base+20)
	require.NoError(t, err)
	require.Len(t, got, 3)
	require.True(t, got[2].IsStale())
}

func numbered(from, to int) (names []string) {
	for i := from; i < to; i++ {
		names = append(names, fmt.Sprint("s", i))
	}
	return names
}

func TestLargeScrapeMarksMissingSeries(t *testing.T) {
	const n = 50_000
	s := newScrapeTest(t)
	s.scrape(slotAt(1, 0), numbered(0, n)...)
	s.scrape(slotAt(2, 5), numbered(n-1, n)...)
	s.scrape(slotAt(1, 10), numbered(1, n-2)...)
	s.expect("s0", "0=1 10=NaN")
	s.expect("s1", "0=1 10=1")
	s.expect(fmt.Sprint("s", n-3), "0=1 10=1")
	s.expect(fmt.Sprint("s", n-2), "0=1 10=NaN")
	s.expect(fmt.Sprint("s", n-1), "0=1 5=1")
}

func TestScrapesOutOfStep(t *testing.T) {
	s := newScrapeTest(t)
	s.scrape(slotAt(1, 0), "a")
	s.scrape(slotAt(1, 20), "a", "b")
	s.scrape(slotAt(1, 10), "late") // It has waited in the queue of the previous owner.
	behind := scrapeTest{t, newFSM(t, ""), s.l}
	s.l.catchUp(behind.f)
	s.scrape(slotAt(1, 30), "a", "unseen")
	behind.scrape(slotAt(1, 40), "a")
	s.scrape(slotAt(1, 50), "a")
	s.expect("a", "0=1 20=1 30=1 40=1 50=1")
	s.expect("b", "20=1 30=NaN")
	s.expect("late", "10=1 30=NaN")
	s.expect("unseen", "30=1 50=NaN")

	// The previous scrape creates a series while this one waits for its commit.
	s.scrapeWith(slotAt(1, 70), func(b *Batch) {
		b.Series(name("new"))
		b.Add(storage.Sample{T: base + 70, V: 1})
		s.scrape(slotAt(1, 60), "new")
	})
	s.expect("new", "60=1 70=1")

	s.scrape(slotAt(1, 600_000), "ahead")
	s.l.apply(t, entry.EncodeClockBack(base+80))
	s.scrape(slotAt(1, 90), "c")
	s.scrape(slotAt(1, 100))
	s.expect("c", "90=1 100=NaN")
}

func TestScrapedTargetsDoNotPileUp(t *testing.T) {
	s := newScrapeTest(t)
	for target := range uint64(3) {
		s.scrape(slotAt(target+1, 0), fmt.Sprint("own", target))
	}
	s.l.apply(t, entry.EncodeDelete(entry.Delete{Selectors: selectMetric("up1job"), Mint: storage.NoTime, Maxt: base}))
	s.scrape(slotAt(2, 10), "forgotten")
	s.l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 1}))
	require.Equal(t, []entry.ScrapeSlot{{Target: 2, At: base + 10, Every: 10, Job: "job"}}, s.f.ScrapedTargets())

	s.l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 11}))
	require.Empty(t, s.f.ScrapedTargets())
	s.scrape(slotAt(2, 20), "-forgotten", "-never", "taken")
	s.expect("forgotten", "10=1 20=NaN")
	require.NotContains(t, dump(t, s.f), "never")

	for _, series := range []string{"taken", "up2job"} {
		put(t, s.f, s.l, name(series), base+24*3600_000, 1)
	}
	s.l.apply(t, entry.EncodeCutoff(0))
	require.Empty(t, s.f.ScrapedTargets())
}

func TestNoScrapedSeriesBelowFormatLevel(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, entry.EncodeSettings(entry.Settings{MinVersion: levelScrapedSeries - 1}))
	s := scrapeTest{t, f, l}
	s.scrape(slotAt(1, 0), "a")
	s.scrape(slotAt(1, 10))
	s.expect("a", "0=1")
}

// The size of a record depends on how the IDs of a target's series are scattered.
func TestScrapedTargetSize(t *testing.T) {
	const n = 2000
	s := newScrapeTest(t)
	perSeries := func(slot entry.ScrapeSlot, names []string) float64 {
		s.scrape(slot, names...)
		return float64(len(s.f.Value(scrapedTargetKey(slot).Name()))) / float64(len(names))
	}
	all := numbered(0, 10*n)
	together := perSeries(slotAt(1, 0), all)
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	scattered := perSeries(slotAt(2, 10), all[:n])
	t.Logf("bytes per series: %.3f if created together, %.1f if scattered", together, scattered)
	require.Less(t, together, 0.01)
	require.Less(t, scattered, 3.0)
}

// BenchmarkUnchangedScrape builds, commits and applies a scrape of 1,000 series.
func BenchmarkUnchangedScrape(b *testing.B) {
	for _, job := range []string{"", "job"} {
		b.Run(fmt.Sprintf("recorded=%t", job != ""), func(b *testing.B) {
			s := newScrapeTest(b)
			var series []labels.Labels
			for _, n := range numbered(0, 1000) {
				series = append(series, name(n))
			}
			slot := slotAt(1, 0)
			slot.Job = job
			for b.Loop() {
				slot.At += slot.Every
				s.scrapeWith(slot, func(batch *Batch) {
					for _, ls := range series {
						batch.Series(ls)
						batch.Add(storage.Sample{T: slot.At, V: 1})
					}
				})
			}
		})
	}
}

func TestLoneStaleMarker(t *testing.T) {
	for _, live := range []int{0, 1000} { // The series is forgotten at once, or stays for a while.
		s := newScrapeTest(t)
		s.scrape(slotAt(1, 0), numbered(0, live)...)
		put(t, s.f, s.l, name("overtaken"), base+20, staleNaN)
		put(t, s.f, s.l, name("overtaken"), base+10, 1)
		require.Equal(t, map[Reason]int{Duplicate: 1}, put(t, s.f, s.l, name("overtaken"), base+20, 1).Refused)
		s.expect("overtaken", "10=1 20=NaN")

		put(t, s.f, s.l, name("forgotten"), base-20, 1)
		s.l.apply(t, entry.EncodeForget(entry.Forget{Before: base}))
		put(t, s.f, s.l, name("forgotten"), base-10, staleNaN)
		s.expect("forgotten", "-20=1 -10=NaN")
		require.Equal(t, dump(t, s.f), dump(t, newFSM(t, persist(t, s.f))))
	}
}

func TestLoneStaleMarkersLeaveRoom(t *testing.T) {
	s := newScrapeTest(t)
	s.scrape(slotAt(1, 0), numbered(0, 999)...)
	s.f.LimitSeries(SeriesLimit{Series: 1100})
	put(t, s.f, s.l, name("revived"), base, staleNaN)
	put(t, s.f, s.l, name("revived"), base+1, 1)
	for i := range 500 {
		require.Empty(t, put(t, s.f, s.l, requestSeries(i), base, staleNaN).Refused)
		require.LessOrEqual(t, s.f.SeriesCount(), int64(1001+1001/(loneMarkerDivisor-1)))
	}
	require.Equal(t, "0=NaN", floatsOf(t, s.f, requestSeries(0)))
	_, kept := s.f.StoredLabels(name("revived"))
	require.True(t, kept)
	require.Less(t, len(s.f.Value(kv.LoneMarkers.Name())), 20*loneMarkerSize)

	s.f.LimitSeries(SeriesLimit{Short: "n1"})
	require.Equal(t, map[Reason]int{TooManySeries: 1}, put(t, s.f, s.l, name("no_room"), base, staleNaN).Refused,
		"a marker that is not stored must not be acknowledged")
}
