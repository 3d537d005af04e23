// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// A blockRead is one way to read the only block of a store.
type blockRead struct {
	name string
	run  func(x *tester) (string, error)
}

func withQuerier(mint, maxt int64, ask func(x *tester, q *storeQuerier) (string, error)) func(*tester) (string, error) {
	return func(x *tester) (string, error) {
		q, err := x.querier(visible, mint, maxt, true)
		if err != nil {
			return "", err
		}
		defer q.Close()
		return ask(x, q)
	}
}

func selecting(hints *promstorage.SelectHints, ms ...*labels.Matcher) func(*tester) (string, error) {
	return withQuerier(base, base+partition, func(x *tester, q *storeQuerier) (string, error) {
		var out strings.Builder
		var it chunkenc.Iterator
		set := q.Select(x.t.Context(), true, hints, ms...)
		for set.Next() {
			out.WriteString(set.At().Labels().String())
			for it = set.At().Iterator(it); it.Next() != chunkenc.ValNone; {
				t, v := it.At()
				fmt.Fprint(&out, t, v)
			}
			if it.Err() != nil {
				return "", it.Err()
			}
		}
		return out.String(), set.Err()
	})
}

func listingValues(maxt int64, ms ...*labels.Matcher) func(*tester) (string, error) {
	return withQuerier(base, maxt, func(x *tester, q *storeQuerier) (string, error) {
		values, _, err := q.LabelValues(x.t.Context(), "__name__", nil, ms...)
		return fmt.Sprint(values), err
	})
}

var testJob = labels.MustNewMatcher(labels.MatchEqual, "job", "test")

var blockReads = []blockRead{
	{"query by value", selecting(nil, testJob)},
	{"query by regular expression", selecting(nil, named("s.7")...)},
	{"query by exclusion", selecting(nil, testJob, labels.MustNewMatcher(labels.MatchNotEqual, "__name__", "s40"))},
	{"series", selecting(&promstorage.SelectHints{Start: base, End: base, Func: "series"}, testJob)},
	{"values", listingValues(math.MaxInt64)},
	{"values in a part of the range", listingValues(base)},
	{"values of matching series", listingValues(base, testJob)},
	{"names", withQuerier(base, math.MaxInt64, func(x *tester, q *storeQuerier) (string, error) {
		names, _, err := q.LabelNames(x.t.Context(), nil, named("s1.")...)
		return fmt.Sprint(names), err
	})},
	{"stored chunks", withQuerier(base, math.MaxInt64, func(x *tester, q *storeQuerier) (string, error) {
		var out []byte
		set := chunkQuerier{q}.Select(seriesutil.WithFlags(x.t.Context(), seriesutil.StoredChunks), true, nil, testJob)
		for set.Next() {
			metas, err := promstorage.ExpandChunks(set.At().Iterator(nil))
			if err != nil {
				return "", err
			}
			out = append(out, metas[0].Chunk.Bytes()...)
		}
		return string(out), set.Err()
	})},
	{"sizes", withQuerier(base, math.MaxInt64, func(x *tester, q *storeQuerier) (string, error) {
		var out strings.Builder
		err := q.ScanSizes(x.t.Context(), base, []*labels.Matcher{testJob}, func(s *querier.CardinalitySeries) error {
			fmt.Fprint(&out, s.Labels, s.ChunkBytes)
			return nil
		})
		return out.String(), err
	})},
	{"lookup", func(x *tester) (string, error) {
		sample, found, err := x.Lookup(nil, series("s42"), base)
		return fmt.Sprint(sample, found), err
	}},
	{"neighbors", func(x *tester) (string, error) {
		before, after, err := x.Around(series("s42"), base+1, partition)
		return fmt.Sprint(before, after), err
	}},
	{"delete", func(x *tester) (string, error) {
		source, err := x.viewOf(x.blocks[0]).source(x.t.Context(), Deletion{Mint: base, Maxt: base, Selectors: [][]*labels.Matcher{{testJob}}})
		if err != nil {
			return "", err
		}
		return fmt.Sprint(source.Dead.N), nil
	}},
	{"compaction", func(x *tester) (string, error) {
		dir := filepath.Dir(x.opts.Dir)
		written, err := x.folder.Compact(x.t.Context(), dir, blocks.Source{Block: x.blocks[0].Block, Dead: blocks.NewTombstones()})
		if err != nil {
			return "", err
		}
		// The chunks and the index, without meta.json.
		return fmt.Sprint(written.Files[:2]), os.RemoveAll(written.Dir(dir))
	}},
}

// corruptibleBlock is the snapshot of a store with one block, and the results of blockReads.
type corruptibleBlock struct {
	*tester
	dir     string
	files   []blocks.Files
	want    []string
	reports chan error
}

func newCorruptibleBlock(t *testing.T) *corruptibleBlock {
	t.Helper()
	c := &corruptibleBlock{dir: t.TempDir(), reports: make(chan error, 100)}
	c.tester = openStore(t, Options{Manual: true, OnDamage: func(err error) { c.reports <- err }})
	c.wg.Go(c.scrubOnDemandLoop)
	for i := range int64(80) { // Enough for several spans of each table and of the long lists.
		c.fill(fmt.Sprintf("s%02d", i), base+i%2*1000, 2)
	}
	c.freezeFlush()
	p := c.Snapshot()
	defer p.Release()
	var err error
	c.files, err = p.Persist(t.Context(), c.dir)
	require.NoError(t, err)
	for _, read := range blockReads {
		result, err := read.run(c.tester)
		require.NoError(t, err, read.name)
		c.want = append(c.want, result)
	}
	return c
}

// corrupt changes a file of the freshly opened block, and restores it afterward. Each read must give
// the right answer or an error, and an error must lead to a repair. It returns the failed reads.
func (c *corruptibleBlock) corrupt(file, how string, change func(f *os.File, content []byte) error) (failed []string) {
	t := c.t
	require.NoError(t, errors.Join(c.reset("", nil, NoTime), c.reset(c.dir, c.files, NoTime)))
	name := filepath.Join(c.files[0].Dir(c.dir), file)
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer f.Close()
	require.NoError(t, change(f, content))
	for i, read := range blockReads {
		got, err := read.run(c.tester)
		if err != nil {
			failed = append(failed, read.name)
			continue
		}
		require.Equal(t, c.want[i], got, "%s after %s in %s", read.name, how, file)
	}
	synctest.Wait()
	if len(failed) > 0 {
		require.Len(t, c.reports, 1, "%s in %s has failed %v", how, file, failed)
	}
	for len(c.reports) > 0 {
		require.ErrorIs(t, <-c.reports, durable.ErrCorrupt)
	}
	_, err = f.WriteAt(content, 0)
	require.NoError(t, err)
	return failed
}

func TestFlippedBitInOpenBlock(t *testing.T) {
	testseed.Run(t, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			c, rng := newCorruptibleBlock(t), rand.New(rand.NewPCG(seed, 0))
			failures := map[string]int{}
			for _, file := range c.files[0].Files[:2] {
				const stride = 48
				for from := int64(0); from < file.Size; from += stride {
					at, bit := min(from+rng.Int64N(stride), file.Size-1), rng.IntN(8)
					flip := func(f *os.File, content []byte) error {
						_, err := f.WriteAt([]byte{content[at] ^ 1<<bit}, at)
						return err
					}
					for _, name := range c.corrupt(file.Path, fmt.Sprintf("a flip of bit %d at %d", bit, at), flip) {
						failures[name]++
					}
				}
			}
			require.Len(t, failures, len(blockReads), "each read must have met a flipped bit: %v", failures)
		})
	})
}

func TestLostPagesOfOpenBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCorruptibleBlock(t)
		// The kernel sends SIGBUS for the pages of a truncated file, as it does for a bad sector.
		truncate := func(f *os.File, _ []byte) error { return f.Truncate(0) }
		require.Len(t, c.corrupt(indexFile, "a truncation", truncate), len(blockReads))
		require.Contains(t, c.corrupt(chunksFile, "a truncation", truncate), "compaction")
		for _, file := range []string{indexFile, chunksFile} {
			for _, fill := range []string{"\x00", "\xff"} { // Erased flash reads as ones.
				erase := func(f *os.File, content []byte) error {
					_, err := f.WriteAt([]byte(strings.Repeat(fill, len(content))), 0)
					return err
				}
				require.Contains(t, c.corrupt(file, fmt.Sprintf("a fill with %q", fill), erase), "lookup")
			}
		}
	})
}

// keepFailing fails a read of the first block every ten seconds for a day.
func (x *tester) keepFailing(ref chunks.BlockChunkRef) {
	for range 24 * 360 {
		_, _, err := x.blocks[0].CopyChunk(chunks.ChunkRef(ref), new([]byte))
		require.Error(x.t, err)
		time.Sleep(10 * time.Second)
	}
}

func TestFailedReadsOfIntactBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		found := make(chan error, 100)
		x, scrubs := storeWithBlocks(t, Options{OnDamage: func(err error) { found <- err }}, 5)
		x.wg.Go(x.scrubOnDemandLoop)
		missingSegment := chunks.NewBlockChunkRef(1, 0)
		x.keepFailing(missingSegment)
		require.Empty(t, found, "a restart would not help")
		require.InDelta(t, 11, scrubs.Load(), 1, "the pause must double")

		flipBit(t, filepath.Join(x.blocks[0].Dir(), chunksFile), 12)
		require.ErrorIs(t, <-found, durable.ErrCorrupt, "the last failure must still get its scrub")
		scrubs.Store(0)
		x.keepFailing(missingSegment)
		require.Zero(t, scrubs.Load(), "a node that cannot repair the block must not keep reading it")
	})
}
