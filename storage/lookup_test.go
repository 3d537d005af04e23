// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// Samples that arrive in random order end up in open and full chunks that overlap.
func TestLookupInMemtables(t *testing.T) {
	x, rnd := openManual(t), rand.New(rand.NewPCG(2, 0))
	const step, steps = 15_000, 1000
	var ref Ref
	stored := map[int64]Sample{}
	for i := range int64(600) {
		sample := Sample{T: base + i*step, V: float64(i)}
		if i%3 == 0 {
			sample.T = base + rnd.Int64N(steps)*step/2
		}
		if i/100 == 2 {
			sample = Sample{T: sample.T, FH: &histogram.FloatHistogram{Sum: float64(i)}}
		}
		if _, exists := stored[sample.T]; !exists {
			stored[sample.T] = sample
			a := x.Appender()
			a.Append(&ref, series("a"), sample)
			require.NoError(t, a.Commit())
		}
		if i == 400 {
			x.freeze()
		}
	}
	for _, r := range []*Ref{nil, &ref} {
		var gap Gap
		for at := base - step; at < base+steps*step; at += step / 4 {
			want, exists := stored[at]
			got, found, err := x.LookupWith(&gap, r, series("a"), at)
			require.NoError(t, err)
			require.Equal(t, exists, found, "at %d", at-base)
			require.True(t, !found || got.Same(want), "at %d", at-base)
		}
	}
}

// lateStore returns a store whose series have a sample at base and an hour later, and their labels.
func lateStore(tb testing.TB, n int) (*tester, []labels.Labels) {
	x := openManual(tb)
	var all []labels.Labels
	for i := range n {
		name := fmt.Sprint("m", i)
		all = append(all, series(name))
		x.add(name, base+3600_000, 1)
		x.add(name, base, 1)
	}
	return x, all
}

// Each node looks up every sample of a backlog.
func TestLateSampleAllocatesNothing(t *testing.T) {
	x, all := lateStore(t, 1)
	require.Zero(t, testing.AllocsPerRun(100, func() { _, _, _ = x.Lookup(nil, all[0], base+1) }))
}

// Each node looks up every sample of a retried entry.
func TestRetriedSampleAllocatesNothing(t *testing.T) {
	x, ls := openManual(t), series("a")
	var ref Ref
	for i := range int64(3) {
		a := x.Appender()
		a.Append(&ref, ls, Sample{T: base + i, V: float64(i)})
		require.NoError(t, a.Commit())
	}
	require.Zero(t, testing.AllocsPerRun(100, func() {
		if got, found, _ := x.Lookup(&ref, ls, base+2); !found || got.V != 2 {
			t.Error(got, found)
		}
	}))
	require.NoError(t, x.Delete(base+2, base+2, []*labels.Matcher{labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "")}))
	_, found, err := x.Lookup(&ref, ls, base+2)
	require.NoError(t, err)
	require.False(t, found, "a deleted sample")
}

func BenchmarkLateSample(b *testing.B) {
	x, all := lateStore(b, 10_000)
	lookup := func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			if _, found, err := x.Lookup(nil, all[i%len(all)], base+1); found || err != nil {
				b.Fatal(found, err)
			}
		}
	}
	b.Run("memtable", lookup)
	x.freezeFlush()
	b.Run("block", lookup)
}

// Whatever is remembered between lookups, they must agree with a plain list of the samples.
func TestLookupOfBacklogs(t *testing.T) {
	x, rnd := openManual(t), rand.New(rand.NewPCG(3, 0))
	const step, steps = 60_000, 400
	names := []string{"a", "b", "c"}
	stored := map[string]map[int64]Sample{}
	for _, name := range names {
		stored[name], x.refs[name] = map[int64]Sample{}, &Ref{}
	}
	check := func(g *Gap, r *Ref, name string, at int64) bool {
		want, exists := stored[name][at]
		got, found, err := x.LookupWith(g, r, series(name), at)
		if err != nil || found != exists || found && !got.Same(want) {
			t.Fatalf("%s at %d: got %v, %v, %v instead of %v, %v", name, at-base, got, found, err, want, exists)
		}
		return found
	}
	at := base
	for round := range 1500 {
		switch n := rnd.IntN(200); {
		case n < 2:
			x.freeze()
		case n < 4:
			x.flush()
		case n < 5:
			x.compactAll()
		case n < 10:
			name := names[rnd.IntN(len(names))]
			x.delete(name, at-5*step, at+30*step)
			maps.DeleteFunc(stored[name], func(t int64, _ Sample) bool { return at-5*step <= t && t <= at+30*step })
		case n < 12:
			dir := t.TempDir()
			x.beginImport(dir, x.prepared(dir, at+step, 3, -1))
			for i := range int64(3) {
				if _, ok := stored["a"][at+step+i*step]; !ok {
					stored["a"][at+step+i*step] = Sample{V: -1}
				}
			}
		case n < 14:
			x.deduplicateAll()
		case n < 30:
			at = base + rnd.Int64N(steps)*step
		}
		at += rnd.Int64N(3) * step
		name, gap, a := names[rnd.IntN(len(names))], Gap{}, x.Appender()
		added := map[int64]Sample{}
		for i := range 1 + rnd.Int64N(3) {
			sample := Sample{T: at + i*i*step, V: float64(round)}
			if name == "c" {
				sample.H = &histogram.Histogram{Sum: float64(round)}
			}
			if !check(&gap, x.refs[name], name, sample.T) {
				added[sample.T] = sample
				a.Append(x.refs[name], series(name), sample)
			}
		}
		require.NoError(t, a.Commit())
		maps.Copy(stored[name], added)
		for i := range int64(20) {
			check(&Gap{}, nil, names[round%len(names)], at+(i-3)*step)
		}
	}
}

// An import adds samples to a range that the active memtable has remembered as empty.
func TestLookupAfterImport(t *testing.T) {
	x, dir := openManual(t), t.TempDir()
	x.add("a", base+3600_000, 1)
	for _, want := range []bool{false, true} {
		_, found, err := x.LookupWith(&Gap{}, x.refs["a"], series("a"), base)
		require.NoError(t, err)
		require.Equal(t, want, found)
		x.importAll(dir, x.prepared(dir, base, 1, 2))
	}
}
