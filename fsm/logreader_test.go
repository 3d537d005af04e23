// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// readSamples formats the samples that a LogReader returns, using the series labels that it
// announced.
type readSamples struct {
	names map[chunks.HeadSeriesRef]string
	lines []string
}

func (x *readSamples) add(a *Added) {
	for _, s := range a.Series {
		x.names[s.Ref] = s.Labels.String()
	}
	for _, s := range a.Floats {
		x.lines = append(x.lines, fmt.Sprint(x.names[s.Ref], s.T, s.V))
	}
	for _, s := range slices.Concat(a.Histograms[:]...) {
		x.lines = append(x.lines, fmt.Sprint(x.names[s.Ref], s.T, s.H))
	}
	for _, s := range slices.Concat(a.FloatHistograms[:]...) {
		x.lines = append(x.lines, fmt.Sprint(x.names[s.Ref], s.T, s.FH))
	}
	for _, s := range a.Exemplars {
		x.lines = append(x.lines, fmt.Sprint(x.names[s.Ref], s.T, s.V, s.Labels))
	}
}

func readAll(t *testing.T, r *LogReader, from int, entries [][]byte) (x readSamples, rejected, lost int) {
	t.Helper()
	x.names = map[chunks.HeadSeriesRef]string{}
	for i, e := range entries {
		a, err := r.Read(uint64(from+i), e)
		require.NoError(t, err)
		x.add(a)
		rejected += a.Refused
		lost += a.Lost
	}
	return x, rejected, lost
}

func line(series string, ts int64, v float64) string { return fmt.Sprint(name(series).String(), ts, v) }

// The reader returns accepted samples of every type, whether the entry identifies their series by
// ID or by labels.
func TestLogReaderReturnsAllSampleTypes(t *testing.T) {
	f, l := newSingleNode(t)
	l.apply(t, goldenFresh().Encode())
	l.apply(t, entry.EncodeNoop())
	l.apply(t, goldenAppend().Encode())
	got, rejected, lost := readAll(t, f.NewLogReader(), 1, l.entries)
	require.Zero(t, lost)
	require.Zero(t, rejected)
	want := readSamples{names: map[chunks.HeadSeriesRef]string{}}
	for _, e := range []*entry.Append{goldenFresh(), goldenAppend()} {
		for i, ss := range []entry.Samples{e.Known, e.Fresh} {
			for j := range 6 {
				if i == 0 {
					want.names[refOf(uint64(j+1))] = labels.FromStrings("__name__", "old", "n", string(rune('a'+j))).String()
				} else {
					want.names[refOf(uint64(j))] = e.Series[j].Labels.String()
				}
			}
			want.add(&Added{Samples: ss})
		}
	}
	slices.Sort(want.lines)
	slices.Sort(got.lines)
	require.Equal(t, want.lines, got.lines)
}

func TestLogReaderOmitsRejectedSamples(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	e := &entry.Append{Series: []record.RefSeries{refSeries(0, name("y"))}}
	e.Known.Floats = []record.RefSample{{Ref: 1, T: base, V: 2}, {Ref: 1, T: base + 1, V: 3}, {Ref: 1, T: base - 10*3_600_000, V: 4}}
	e.Fresh.Floats = []record.RefSample{{Ref: 0, T: base - 10*3_600_000, V: 5}, {Ref: 0, T: base, V: 6}}
	r := l.apply(t, e.Encode())
	require.Len(t, r.Refused, 3)
	// An unknown ID causes the whole entry to be rejected.
	e.Known.Floats[1] = record.RefSample{Ref: 99, T: base + 2, V: 7}
	require.True(t, l.apply(t, e.Encode()).Unknown)

	got, rejected, lost := readAll(t, f.NewLogReader(), 1, l.entries)
	require.Equal(t, []string{line("x", base, 1), line("x", base+1, 3), line("y", base, 6)}, got.lines)
	require.Equal(t, 3+5, rejected)
	require.Zero(t, lost)

	// Replaying the log reproduces the rejections.
	g := newFSM(t, "")
	for i, e := range l.entries {
		g.Apply(uint64(i+1), 1, e)
		g.Publish(uint64(i+1), 1)
	}
	again, rejected, _ := readAll(t, g.NewLogReader(), 1, l.entries)
	require.Equal(t, got.lines, again.lines)
	require.Equal(t, 3+5, rejected)
}

// A lagging reader can still resolve the dropped series that it has seen before. It counts the
// samples of other dropped series as lost.
func TestLogReaderWithDroppedSeries(t *testing.T) {
	f, l := newSingleNode(t)
	put(t, f, l, name("x"), base, 1)
	early := f.NewLogReader()
	readAll(t, early, 1, l.entries)
	l.apply(t, (&entry.Append{Known: entry.Samples{Floats: []record.RefSample{{Ref: 1, T: base + 1, V: 2}}}}).Encode())
	put(t, f, l, name("y"), base+10*3_600_000, 3)
	l.apply(t, entry.EncodeForget(entry.Forget{Before: base + 3*3_600_000}))
	require.Nil(t, f.replicated.table.Load().ByID(1))

	got, _, lost := readAll(t, early, 3, l.entries[2:3])
	require.Zero(t, lost)
	require.Len(t, got.lines, 1)
	_, _, lost = readAll(t, f.NewLogReader(), 3, l.entries[2:])
	require.Equal(t, 1, lost)

	for range 3 {
		require.Nil(t, early.Forget(3), "a lagging reader must keep dropped series")
	}
	require.Len(t, early.known, 1)
	readAll(t, early, 4, l.entries[3:])
	left := early.Forget(5)
	require.Len(t, left, 1)
	require.Equal(t, name("y"), left[0].Labels)
	require.Nil(t, early.Forget(5), "no series is left to release")
	require.Nil(t, early.last, "the prediction keeps a released series alive")
}

// A new leader reads the last entries again, and must not report the samples of a delete as lost.
func TestLogReaderOmitsDeletedSeries(t *testing.T) {
	f, l := newCurrentNode(t)
	put(t, f, l, name("x"), base, 1)
	put(t, f, l, name("x"), base+1, 2)
	l.apply(t, entry.EncodeDelete(entry.Delete{Selectors: [][]*labels.Matcher{equals("__name__", "x")}, Mint: math.MinInt64, Maxt: math.MaxInt64}))
	require.Nil(t, f.replicated.table.Load().ByID(1))
	got, _, lost := readAll(t, f.NewLogReader(), len(l.entries)-1, l.entries[len(l.entries)-2:])
	require.Empty(t, got.lines)
	require.Zero(t, lost)
}

// The reader predicts each series from the one before it, which must not affect the result.
func TestLogReaderWithChangingOrder(t *testing.T) {
	f, l := newSingleNode(t)
	for _, series := range []string{"a", "b", "c"} {
		put(t, f, l, name(series), base, 0)
	}
	first := len(l.entries)
	var want []string
	for i, order := range []string{"aba", "abc", "abc", "cba"} {
		var e entry.Append
		for k, series := range order {
			ts := base + int64(1+10*i+k)
			e.Known.Floats = append(e.Known.Floats, record.RefSample{Ref: chunks.HeadSeriesRef(1 + series - 'a'), T: ts, V: 1})
			want = append(want, line(string(series), ts, 1))
		}
		l.apply(t, e.Encode())
	}
	got, _, _ := readAll(t, f.NewLogReader(), first+1, l.entries[first:])
	require.ElementsMatch(t, want, got.lines)
}

func TestLogReaderReturnsMetadata(t *testing.T) {
	f, l := newSingleNode(t)
	e := goldenFresh()
	e.Series[0].Labels, e.Metadata = name("h_bucket"), []entry.Metadata{{Family: "h", Metadata: metadata.Metadata{Type: "histogram", Help: "one"}}}
	l.apply(t, e.Encode())
	r := f.NewLogReader()
	describe := func(index int) []record.RefMetadata {
		a, err := r.Read(uint64(index), l.entries[index-1])
		require.NoError(t, err)
		return slices.Clone(a.Metadata)
	}
	got := describe(2)
	require.Len(t, got, 1)
	require.Equal(t, "one", got[0].Help)
	e.Metadata[0].Help = "two"
	l.apply(t, e.Encode())
	require.Equal(t, "two", describe(3)[0].Help)
	l.apply(t, e.Encode())
	require.Empty(t, describe(4))
}

func TestRejectionsAreKeptUntilSent(t *testing.T) {
	f, _ := newSingleNode(t)
	index := uint64(MinOutcomes)
	apply := func(e []byte) uint64 {
		index += MinOutcomes
		require.Empty(t, f.Apply(index, 1, e).Err)
		return index
	}
	isRemembered := func(index uint64) bool {
		v, _ := f.local.refusals.Of(index)
		return v.None
	}
	fromOldTerm := (&entry.Append{Claim: entry.WriteOptions{Term: 99}}).Encode()

	rejected := apply(fromOldTerm)
	require.True(t, isRemembered(rejected))
	apply(entry.EncodeNoop())
	require.False(t, isRemembered(rejected), "there is no endpoint")

	apply(entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{"a": index, "b": index}}))
	rejected = apply(fromOldTerm)
	apply(entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{"a": rejected, "b": rejected - 1}}))
	require.True(t, isRemembered(rejected))
	apply(entry.EncodeShipped(entry.Shipped{Positions: map[string]uint64{"b": rejected}}))
	require.False(t, isRemembered(rejected))
}
