// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compaction

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
)

const (
	hour = int64(time.Hour / time.Millisecond)
	mib  = int64(1 << 20)
)

// block returns a Block that covers [from, to), in hours. Its ID is assigned by numbered.
func block(from, to float64, bytes int64) Block {
	return Block{MinTime: int64(from * float64(hour)), MaxTime: int64(to * float64(hour)), Bytes: bytes}
}

func numbered(spans []Block) []Block {
	for i := range spans {
		spans[i].ID = ulid.ULID{15: byte(i), 14: byte(i >> 8)}
	}
	return spans
}

func TestPlan(t *testing.T) {
	for _, x := range []struct {
		name  string
		spans []Block
		now   float64 // In hours.
		max   time.Duration
		want  []int
	}{
		{name: "nothing"},
		{name: "one block", spans: []Block{block(0, 2, mib)}, now: 100},
		{name: "hot partition with too few blocks", spans: []Block{block(0, 0.5, mib), block(0.5, 1, mib), block(1, 1.5, mib)}, now: 1.5},
		{name: "hot partition with enough blocks", spans: []Block{block(0, 0.5, mib), block(0.5, 1, mib), block(1, 1.5, mib), block(1.5, 2, mib)}, now: 2, want: []int{0, 1, 2, 3}},
		{name: "large block in a hot partition waits", spans: []Block{block(0, 1, 100*mib), block(1, 1.1, mib), block(1.1, 1.2, mib), block(1.2, 1.3, mib)}, now: 1.3},
		{name: "small blocks in a hot partition go first", spans: []Block{block(0, 1, 100*mib), block(1, 1.1, mib), block(1.1, 1.2, mib), block(1.2, 1.3, mib), block(1.3, 1.4, mib)}, now: 1.4, want: []int{1, 2, 3, 4}},
		{name: "recently completed partition is still hot", spans: []Block{block(0, 1, mib), block(1, 2, mib)}, now: 2.99},
		{name: "cold partition", spans: []Block{block(0, 1, mib), block(1, 2, mib)}, now: 3, want: []int{0, 1}},
		{name: "cold partition before hot", spans: []Block{block(0, 1, mib), block(1, 2, mib), block(4, 4.1, mib)}, now: 4.1, want: []int{0, 1}},
		{name: "negative times", spans: []Block{block(-2, -1, mib), block(-1, 0, mib), block(0, 1, mib)}, now: 1, want: []int{0, 1}},

		{name: "complete window", spans: []Block{block(0, 2, mib), block(2, 4, mib), block(4, 6, mib), block(6, 8, mib)}, now: 8, want: []int{0, 1, 2}},
		{name: "incomplete window", spans: []Block{block(0, 2, mib), block(2, 4, mib), block(4, 6, mib)}, now: 7.9},
		{name: "not aligned", spans: []Block{block(2, 4, mib), block(4, 6, mib), block(6, 8, mib), block(8, 10, mib)}, now: 10, want: []int{0, 1}},
		{name: "window with a gap", spans: []Block{block(0, 2, mib), block(4, 6, mib)}, now: 8, want: []int{0, 1}},
		{name: "second level", spans: []Block{block(0, 6, mib), block(6, 12, mib), block(12, 18, mib), block(18, 20, mib)}, now: 20, want: []int{0, 1, 2}},
		{name: "lowest level first", spans: []Block{block(0, 6, mib), block(6, 12, mib), block(12, 18, mib), block(18, 20, mib), block(20, 22, mib), block(22, 24, mib)}, now: 26, want: []int{3, 4, 5}},
		{name: "block that crosses a window boundary is excluded", spans: []Block{block(0, 2, mib), block(2, 4, mib), block(4, 8, mib)}, now: 12, want: []int{0, 1}},

		{name: "one small out-of-order block is left alone", spans: []Block{block(0, 6, 100*mib), block(3, 3.1, mib)}, now: 100},
		{name: "out-of-order block of a quarter of the size", spans: []Block{block(0, 6, 100*mib), block(3, 3.1, 25*mib)}, now: 100, want: []int{0, 1}},
		{name: "several out-of-order blocks", spans: []Block{block(0, 6, 100*mib), block(1, 1.1, mib), block(3, 3.1, mib)}, now: 100, want: []int{1, 2}},
		{name: "out-of-order blocks in one partition first", spans: []Block{block(0, 6, 100*mib), block(3, 3.1, mib), block(3.1, 3.2, mib)}, now: 100, want: []int{1, 2}},
		{name: "out-of-order block in a larger window", spans: []Block{block(0, 18, 100*mib), block(3, 3.1, mib)}, now: 100},

		{name: "window exceeds the maximum span", spans: []Block{block(0, 6, mib), block(6, 12, mib), block(12, 18, mib)}, now: 100, max: 17 * time.Hour},
		{name: "window equals the maximum span", spans: []Block{block(0, 6, mib), block(6, 12, mib), block(12, 18, mib)}, now: 100, max: 18 * time.Hour, want: []int{0, 1, 2}},
		{name: "maximum span of one partition", spans: []Block{block(0, 2, mib), block(2, 4, mib), block(4, 6, mib)}, now: 100, max: 2 * time.Hour},
	} {
		t.Run(x.name, func(t *testing.T) {
			if x.max == 0 {
				x.max = 31 * 24 * time.Hour
			}
			var want []ulid.ULID
			for _, i := range x.want {
				want = append(want, numbered(x.spans)[i].ID)
			}
			require.ElementsMatch(t, want, planUnlimited(numbered(x.spans), int64(x.now*float64(hour)), x.max))
		})
	}
}

// compactOnce replaces the chosen blocks with one, as Store.CompactOne does.
func compactOnce(t *testing.T, spans []Block, chosen []ulid.ULID, next *uint16) []Block {
	*next++
	out := Block{ID: ulid.ULID{14: byte(*next >> 8), 15: byte(*next)}}
	var kept []Block
	n := 0
	for _, s := range spans {
		if !slices.Contains(chosen, s.ID) {
			kept = append(kept, s)
			continue
		}
		if n == 0 {
			out.MinTime, out.MaxTime = s.MinTime, s.MaxTime
		}
		n++
		out.MinTime, out.MaxTime, out.Bytes = min(out.MinTime, s.MinTime), max(out.MaxTime, s.MaxTime), out.Bytes+s.Bytes
	}
	require.Len(t, chosen, n, "every planned block must exist and be listed once")
	require.GreaterOrEqual(t, n, 2, "compacting a single block would loop forever")
	return append(kept, out)
}

// For random sets of blocks, planning terminates, and every compacted block fits in one aligned
// window no wider than the maximum span.
func TestPlanTerminates(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		maxSpan := []time.Duration{2 * time.Hour, 18 * time.Hour, 31 * 24 * time.Hour}[seed%3]
		var spans []Block
		for range r.IntN(80) {
			from := (r.Float64() - 0.2) * 300
			if p := from - from/2; r.IntN(4) > 0 && p > 0 { // Most blocks lie within one partition.
				from = float64(int(from/2)*2) + r.Float64()
			}
			spans = append(spans, block(from, from+0.01+r.Float64()*[]float64{1, 1, 1, 30}[r.IntN(4)], r.Int64N(100*mib)))
		}
		spans = numbered(spans)
		next := uint16(1000)
		for steps := 0; ; steps++ {
			now := int64(math.MinInt64)
			for _, s := range spans {
				now = max(now, s.MaxTime)
			}
			chosen := planUnlimited(spans, now, maxSpan)
			if len(chosen) == 0 {
				break
			}
			require.Less(t, steps, 80, "seed %d", seed)
			spans = compactOnce(t, spans, chosen, &next)
			requireWithinWindow(t, spans[len(spans)-1], maxSpan)
		}
	}
}

func requireWithinWindow(t *testing.T, s Block, maxSpan time.Duration) {
	t.Helper()
	for w := Partition; w <= maxSpan.Milliseconds(); w *= levelFactor {
		if k := Window(s.MinTime, w); s.MaxTime <= (k+1)*w {
			return
		}
	}
	t.Fatalf("block [%d, %d) fits in no aligned window up to %v wide", s.MinTime, s.MaxTime, maxSpan)
}

// With regular flushes, each byte is rewritten a bounded number of times and few blocks remain.
func TestPlanWriteAmplification(t *testing.T) {
	var spans []Block
	var written, flushed int64
	next := uint16(0)
	for i := range 14 * 48 { // One flush every half hour for two weeks.
		next++
		s := block(float64(i)/2, float64(i)/2+0.5, mib)
		s.ID = ulid.ULID{14: byte(next >> 8), 15: byte(next)}
		spans, flushed = append(spans, s), flushed+mib
		for {
			chosen := planUnlimited(spans, s.MaxTime, 31*24*time.Hour)
			if len(chosen) == 0 {
				break
			}
			spans = compactOnce(t, spans, chosen, &next)
			written += spans[len(spans)-1].Bytes
		}
	}
	require.Less(t, len(spans), 16)
	require.LessOrEqual(t, written, 6*flushed, "each byte must be compacted at most once per level")
}

// A compacted block spans at most a tenth of the retention period.
func TestMaxSpan(t *testing.T) {
	const base = 230_000 * Partition
	require.Equal(t, 31*24*time.Hour, MaxSpan(31*24*time.Hour, base, math.MinInt64))
	require.Equal(t, 31*24*time.Hour, MaxSpan(31*24*time.Hour, base, -base))
	require.Equal(t, 2*time.Hour, MaxSpan(2*time.Hour, base, base-1))
	require.Equal(t, 36*time.Hour, MaxSpan(31*24*time.Hour, base, base-15*12*Partition))
}

func TestManyInputs(t *testing.T) {
	all := numbered(slices.Repeat([]Block{block(0, 1, mib)}, 1000))
	require.Len(t, planUnlimited(all, 100*hour, 2*time.Hour), maxInputs)
}

func TestBlocksThatFitInNoWindow(t *testing.T) {
	all := numbered([]Block{block(0, 1000, mib), block(1, 500, mib), block(2, 1001, mib), block(500, 1000, mib)})
	require.Equal(t, []ulid.ULID{all[0].ID, all[2].ID}, NextWithin(all, 2000*hour, 18*time.Hour, 10*mib, math.MinInt64, nil))
	require.Len(t, SplitTimes(block(0, 100_000, mib), []int64{hour}), maxSplits)
}

// planUnlimited plans without a limit on the size, and without a retention policy.
func planUnlimited(blocks []Block, now int64, maxSpan time.Duration) []ulid.ULID {
	return planWindows(blocks, now, maxSpan.Milliseconds(), math.MaxInt64)
}
