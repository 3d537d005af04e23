// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/compaction"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	hourMillis = int64(3_600_000)
	dayMillis  = 24 * hourMillis
)

func parsePolicy(t *testing.T, text string) expiry.Policy {
	t.Helper()
	p, err := expiry.Parse([]byte(text))
	require.NoError(t, err)
	return p
}

// oldestOnDisk returns the oldest timestamp of a metric in the block files, hidden or not.
func (x *tester) oldestOnDisk(name string) int64 {
	oldest := int64(math.MaxInt64)
	for _, b := range x.pinBlocks() {
		q, err := tsdb.NewBlockChunkQuerier(b.Block.Block, math.MinInt64, math.MaxInt64)
		require.NoError(x.t, err)
		set := q.Select(x.t.Context(), false, nil, named(name)...)
		for set.Next() {
			if it := set.At().Iterator(nil); it.Next() {
				oldest = min(oldest, it.At().MinTime)
			}
		}
		require.NoError(x.t, set.Err())
		require.NoError(x.t, q.Close())
		b.Unpin()
	}
	return oldest
}

// fillBlock writes one block with a sample of each metric in every hour of [from, to).
func (x *tester) fillBlock(from, to int64, names ...string) {
	for ts := from; ts < to; ts += hourMillis {
		for _, name := range names {
			x.add(name, ts, 1)
		}
	}
	x.freezeFlush()
}

func (x *tester) widestBlock() (span int64) {
	for _, m := range x.BlockMetas() {
		span = max(span, m.MaxTime-m.MinTime)
	}
	return span
}

// Over weeks of operation, expired samples leave the disk within a day, and each block is rewritten
// at most once per rule.
func TestPurgeKeepsUp(t *testing.T) {
	x := openManual(t)
	p := parsePolicy(t, "rules: [{match: debug, retention: 2d}, {match: recorded, retention: 24d}]").WithDefault(4 * 24 * time.Hour)
	const days, step = 28, 6 * hourMillis
	for now := base + step; now <= base+days*dayMillis; now += step {
		x.fillBlock(now-step, now-step+2*hourMillis, "debug", "raw", "recorded")
		e := NewExpiry(p.At(now))
		x.SetExpiry(e)
		x.SetCutoff(e.Policy()[1].Cutoff)
		x.compactAll()
		for i, name := range []string{"debug", "recorded", "raw"} {
			oldest, cutoff := x.oldestOnDisk(name), e.Policy()[i].Cutoff
			require.Greater(t, oldest, cutoff-dayMillis, "%s takes up space", name)
			require.LessOrEqual(t, oldest, max(cutoff, base), "%s was removed early", name)
		}
	}
	require.Greater(t, x.widestBlock(), compaction.ExpirySpan, "blocks that the short rules have passed are compacted further")
	blocksPassed := func(retention int64) int64 { return (days-retention)*dayMillis/compaction.ExpirySpan + 1 }
	require.LessOrEqual(t, int64(testutil.ToFloat64(x.metrics.purgedBlocks)), blocksPassed(2)+blocksPassed(4)+blocksPassed(24))
	x.noLeftovers()
}

// A policy that arrives later meets blocks that span many days.
func TestPurgeSplitsLargeBlocks(t *testing.T) {
	x := openManual(t)
	x.SetPosition(7)
	end := base + 16*dayMillis
	for ts := base; ts < end; ts += 12 * hourMillis {
		x.fillBlock(ts, ts+2*hourMillis, "debug", "raw")
	}
	x.compactAll()
	require.Greater(t, x.widestBlock(), 6*dayMillis)
	x.delete("raw", base+8*dayMillis, base+9*dayMillis)

	p := parsePolicy(t, "rules: [{match: debug, retention: 9d}]").At(end)
	x.SetExpiry(NewExpiry(p))
	want := x.all()
	x.setDisk(0, largeDisk)
	require.Zero(t, x.compactAll(), "a rewrite needs free space")
	x.setDisk(largeDisk, largeDisk)
	x.compactAll()
	require.Equal(t, want, x.all())
	require.Equal(t, p[0].Cutoff, x.oldestOnDisk("debug"))
	require.Equal(t, base, x.oldestOnDisk("raw"))
	for _, b := range x.blocks {
		require.EqualValues(t, 7, b.Files.Pos, "a catch-up needs the position of each part")
		require.True(t, b.MaxTime() <= p[0].Cutoff || b.MinTime() > p[0].Cutoff || b.MaxTime()-b.MinTime() <= compaction.ExpirySpan)
	}
	require.Zero(t, x.compactAll(), "the parts are not compacted again")
	x.noLeftovers()
}

func TestPurgeLeavesOtherBlocksAlone(t *testing.T) {
	x := openManual(t)
	x.fillBlock(base, base+2*hourMillis, "kept")
	before := x.BlockMetas()
	x.SetExpiry(NewExpiry(parsePolicy(t, `rules: [{match: kept, retention: forever}, {match: '{job="test"}', retention: 1h}]`).At(base + dayMillis)))
	x.compactAll()
	require.Equal(t, before, x.BlockMetas())
	require.Equal(t, "kept: 0=1 60=1\n", x.all())
	require.False(t, x.blocks[0].viewLocked().tier(x.Expiry()).hasDeletes, "queries need not filter a block that was examined")
}
