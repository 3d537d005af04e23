// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// answers returns the results of reads that together use every part of an index.
func (x *tester) answers() (results []string, errs []error) {
	ctx := x.t.Context()
	read := func(mint, maxt int64, ask func(q *storeQuerier) (string, error)) {
		q, err := x.querier(visible, mint, maxt, true)
		var result string
		if err == nil {
			result, err = ask(q)
			err = errors.Join(err, q.Close())
		}
		results, errs = append(results, result), append(errs, err)
	}
	for _, pattern := range []string{".+", "s1.", "s07"} {
		read(base, base+partition, func(q *storeQuerier) (string, error) {
			var out strings.Builder
			set := q.Select(ctx, true, nil, named(pattern)...)
			for set.Next() {
				it := set.At().Iterator(nil)
				for it.Next() != chunkenc.ValNone {
					fmt.Fprint(&out, set.At().Labels(), it.AtT())
				}
				if it.Err() != nil {
					return "", it.Err()
				}
			}
			return out.String(), set.Err()
		})
	}
	series("a").Range(func(l labels.Label) {
		for from := range int64(2) {
			read(base+from*1000, base+from*1000+999, func(q *storeQuerier) (string, error) {
				values, _, err := q.LabelValues(ctx, l.Name, nil)
				return strings.Join(values, ","), err
			})
		}
	})
	return results, errs
}

// A start does not verify the indexes, so each read must verify the parts that it uses.
func TestCorruptIndexGivesNoWrongAnswer(t *testing.T) {
	x := openManual(t)
	for i := range int64(64) { // Enough values for the cache of their time ranges.
		x.add(fmt.Sprintf("s%02d", i), base+i%2*1000, 1)
	}
	x.freezeFlush()
	want, errs := x.answers()
	require.NoError(t, errors.Join(errs...))
	dir, p := t.TempDir(), x.Snapshot()
	files, err := p.Persist(t.Context(), dir)
	require.NoError(t, err)
	p.Release()
	name := filepath.Join(files[0].Dir(dir), indexFile)
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	write := func(at int, b byte) {
		_, err := file.WriteAt([]byte{b}, int64(at))
		require.NoError(t, err)
	}
	const stride = 7 // Reaches every position within the entries, whose sizes are powers of two.
	for at := 0; at < len(content); at += stride {
		require.NoError(t, x.reset("", nil, NoTime))
		x.suspects.blocks = nil
		write(at, content[at]^2) // Turns a ref into that of another series.
		if x.reset(dir, files, NoTime) == nil {
			got, errs := x.answers()
			for i, err := range errs {
				if err == nil {
					require.Equal(t, want[i], got[i], "read %d with a corrupt byte %d", i, at)
					continue
				}
				require.Equal(t, []ulid.ULID{files[0].ULID}, x.SuspectBlocks(), "byte %d: %v", at, err)
			}
		}
		write(at, content[at])
	}
}

// An open block has verified its symbols long ago, and a copy would give them a new checksum.
func TestCorruptSymbolOfOpenBlockIsNotCopied(t *testing.T) {
	x := openManual(t)
	x.add("team", base, 1)
	x.freezeFlush()
	b := x.blocks[0]
	name := filepath.Join(b.Dir(), indexFile)
	content, err := os.ReadFile(name)
	require.NoError(t, err)
	file, err := os.OpenFile(name, os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	_, err = file.WriteAt([]byte("teqm"), int64(strings.Index(string(content), "team")))
	require.NoError(t, err)

	_, err = x.folder.Compact(t.Context(), t.TempDir(), blocks.Source{Block: b.Block, Dead: blocks.NewTombstones()})
	require.ErrorIs(t, err, blockfile.ErrChanged)
	require.Equal(t, []ulid.ULID{b.Files.ULID}, x.SuspectBlocks())
}

// storeWithBlocks returns a store without background goroutines, and the count of its disk uses.
func storeWithBlocks(t *testing.T, o Options, n int64) (*tester, *atomic.Int64) {
	reads := &atomic.Int64{}
	o.Manual, o.onDisk = true, func() { reads.Add(1) }
	x := openStore(t, o)
	for i := range n {
		x.fill("a", base+i*partition, 10)
		x.freezeFlush()
	}
	reads.Store(0)
	return x, reads
}

func TestFailedReadScrubsOnlyItsBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		found := make(chan error, 1)
		x, reads := storeWithBlocks(t, Options{OnDamage: func(err error) { found <- err }}, 5)
		x.wg.Go(x.scrubOnDemandLoop)
		bad := x.blocks[3]
		flipBit(t, filepath.Join(bad.Dir(), chunksFile), 12)
		_, _, err := x.Lookup(nil, series("a"), bad.MinTime())
		require.ErrorIs(t, err, durable.ErrCorrupt)
		require.ErrorContains(t, <-found, bad.Dir())
		require.Equal(t, int64(1), reads.Load())
		require.Equal(t, []ulid.ULID{bad.Files.ULID}, x.SuspectBlocks())
	})
}

func TestScrubResumesAfterRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, _ := storeWithBlocks(t, Options{ScrubInterval: 24 * time.Hour}, 5)
		// run is the life of one process, in which a block takes an hour. It returns the blocks begun.
		run := func(life time.Duration) (begun int) {
			x.opts.onDisk = func() {
				begun++
				select {
				case <-time.After(time.Hour):
				case <-x.ctx.Done():
				}
			}
			var cancel context.CancelFunc
			x.ctx, cancel = context.WithTimeout(t.Context(), life)
			defer cancel()
			x.scrubLoop()
			return begun
		}
		require.Equal(t, 3, run(150*time.Minute))
		require.Equal(t, 3, run(150*time.Minute))
		require.Equal(t, 1, run(150*time.Minute), "only the last block is left")
		require.Zero(t, run(20*time.Hour), "a start must not bring the next scrub forward")
		require.Equal(t, 5, run(10*time.Hour))
	})
}
