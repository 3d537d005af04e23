// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"errors"
	"math"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// newDBWithBlock returns a DB with the samples 1 and 2 in a block, and the directory of that block.
func newDBWithBlock(t *testing.T) (*testDB, string) {
	d := newTestDB(t, testMinFree-1)
	d.scrape(1)
	d.scrape(2)
	d.free.Store(2 * testMinFree)
	d.restart()
	require.Len(t, d.parts.Load().blocks, 1)
	return d, d.parts.Load().blocks[0].Dir()
}

// flipBit changes the file in place, so that a mapping sees it.
func flipBit(t *testing.T, name string, offset int64) {
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	require.NoError(t, err)
	b := make([]byte, 1)
	_, err = f.ReadAt(b, offset)
	require.NoError(t, err)
	b[0] ^= 4
	_, err = f.WriteAt(b, offset)
	require.NoError(t, errors.Join(err, f.Close()))
}

func (d *testDB) countSamples() (n int, _ error) {
	q, err := d.Querier(0, math.MaxInt64)
	require.NoError(d.t, err)
	defer q.Close()
	set := q.Select(d.t.Context(), true, nil, AllSeries)
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			n++
		}
		err = errors.Join(err, it.Err())
	}
	return n, errors.Join(err, set.Err())
}

func TestCorruptChunkLosesOnlyItsSamples(t *testing.T) {
	d, dir := newDBWithBlock(t)
	flipBit(t, filepath.Join(dir, "chunks", "000001"), chunks.SegmentHeaderSize+5)
	_, err := d.countSamples()
	require.ErrorContains(t, err, dir)
	d.scrape(3)
	want := map[string][]int64{"a": {3}, "b": {1, 2, 3}}
	require.Equal(t, want, d.stored())
	d.crash()
	require.Equal(t, want, d.stored())
	require.EqualValues(t, 2, testutil.ToFloat64(d.dropped))
}

// Wherever a block is corrupt, the store goes on, and each sample is either readable or counted.
func TestStoreSurvivesCorruptBlock(t *testing.T) {
	_, example := newDBWithBlock(t)
	check := func(t *testing.T, file string, restart bool, corrupt func(name string)) {
		d, dir := newDBWithBlock(t)
		corrupt(filepath.Join(dir, file))
		if restart {
			d.crash()
		}
		n, err := d.countSamples()
		require.True(t, err != nil || n+int(testutil.ToFloat64(d.dropped)) == 4, "samples are missing without an error")
		d.scrape(3)
		require.NoError(t, d.Complete())
		d.crash()
		n, err = d.countSamples()
		require.NoError(t, err)
		require.EqualValues(t, 6-n, testutil.ToFloat64(d.dropped))
		require.Contains(t, d.stored()["a"], int64(3))
	}
	for _, file := range []string{"index", "chunks/000001"} {
		info, err := os.Stat(filepath.Join(example, file))
		require.NoError(t, err)
		for offset := int64(0); offset < info.Size(); offset += 13 {
			t.Run(file, func(t *testing.T) {
				check(t, file, offset%2 == 0, func(name string) { flipBit(t, name, offset) })
			})
		}
		// A truncated mapping raises SIGBUS, like a bad sector.
		t.Run(file+" unreadable", func(t *testing.T) {
			check(t, file, false, func(name string) { require.NoError(t, os.Truncate(name, 0)) })
		})
	}
}

// The delete is the first to read the corrupt part, and must still apply to the rest.
func TestDeleteMeetsCorruptBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, dir := newDBWithBlock(t)
		flipBit(t, filepath.Join(dir, "meta.json"), 0)
		a := labels.MustNewMatcher(labels.MatchEqual, "__name__", "a")
		_, err := d.log.Propose(t.Context(), entry.EncodeDelete(entry.Delete{Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{{a}}}))
		require.NoError(t, err)
		require.Error(t, d.Complete())
		require.Error(t, d.Maintain(t.Context()), "it tries the delete before it salvages the block")
		require.NoError(t, d.Complete())
		d.crash()
		require.Equal(t, map[string][]int64{"b": {1, 2}}, d.stored())
		require.Zero(t, testutil.ToFloat64(d.dropped))
	})
}
