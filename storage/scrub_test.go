// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

// flipBit corrupts one bit of a file in place.
func flipBit(t *testing.T, name string, at int64) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_RDWR, 0)
	require.NoError(t, err)
	b := make([]byte, 1)
	_, err = f.ReadAt(b, at)
	require.NoError(t, err)
	b[0] ^= 1
	_, err = f.WriteAt(b, at)
	require.NoError(t, err)
	require.NoError(t, f.Close())
}

func TestScrub(t *testing.T) {
	x := openManual(t)
	x.fill("a", base, 100)
	x.freezeFlush()
	x.fill("a", base+partition, 100)
	x.freezeFlush()
	x.delete("a", base, base)
	l := rate.NewLimiter(rate.Inf, blocks.ReadSize)
	require.NoError(t, x.scrub(l))
	for _, file := range []string{"index", "chunks/000001"} {
		name := filepath.Join(x.blocks[1].Dir(), file)
		fi, err := os.Stat(name)
		require.NoError(t, err)
		flipBit(t, name, fi.Size()/2)
		err = x.scrub(l)
		require.ErrorIs(t, err, durable.ErrCorrupt)
		require.ErrorContains(t, err, name)
		flipBit(t, name, fi.Size()/2)
		require.NoError(t, x.scrub(l))
	}
}

// storeWithDelete returns a store with two blocks, one of which has a delete, and the errors that
// the store passes to OnDamage.
func storeWithDelete(t *testing.T) (x *tester, found *[]error) {
	found = &[]error{}
	x = openStore(t, Options{Manual: true, OnDamage: func(err error) { *found = append(*found, err) }})
	x.fill("a", base, 100)
	x.freezeFlush()
	x.fill("a", base+partition, 100)
	x.freezeFlush()
	x.delete("a", base, base+60_000)
	return x, found
}

// minTimeDigit returns the offset of a digit of minTime in a meta.json. Flipping its low bit keeps
// the JSON valid.
func minTimeDigit(t *testing.T, name string) int64 {
	t.Helper()
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	at := bytes.Index(b, []byte(`"minTime": `))
	require.Positive(t, at)
	return int64(at) + int64(len(`"minTime": `)) + 3
}

// Corruption that can be detected without reading all data is not copied into a snapshot.
func TestCorruptionIsNotCopied(t *testing.T) {
	x, found := storeWithDelete(t)
	p := x.Snapshot()
	dir := t.TempDir()
	made, err := p.Persist(t.Context(), dir) // Writes a tombstones file.
	require.NoError(t, err)
	p.Release()
	require.NoError(t, x.reset(dir, made, NoTime))
	l := rate.NewLimiter(rate.Inf, blocks.ReadSize)
	require.NoError(t, x.scrub(l))
	name := filepath.Join(x.blocks[0].Dir(), "meta.json")
	at := minTimeDigit(t, name)
	flipBit(t, name, at)
	err = x.scrub(l)
	require.ErrorIs(t, err, durable.ErrCorrupt)
	require.ErrorContains(t, err, name)

	*found = nil
	p = x.Snapshot()
	_, err = p.Persist(t.Context(), t.TempDir())
	p.Release()
	require.ErrorIs(t, err, durable.ErrCorrupt)
	require.ErrorContains(t, err, name)
	require.Equal(t, []error{err}, *found)

	flipBit(t, name, at)
	require.NoError(t, x.scrub(l))
}

// Checksums stay valid, in the store and in snapshots, when deletes arrive before and during a
// snapshot.
func TestScrubAfterDeletes(t *testing.T) {
	x, found := storeWithDelete(t)
	l := rate.NewLimiter(rate.Inf, blocks.ReadSize)
	for i := range int64(3) {
		x.delete("a", base+partition+i*120_000, base+partition+i*120_000)
		require.NoError(t, x.scrub(l))
		p := x.Snapshot()
		x.delete("a", base+600_000+i*120_000, base+600_000+i*120_000) // Before Persist links the block.
		dir := t.TempDir()
		made, err := p.Persist(t.Context(), dir)
		require.NoError(t, err)
		p.Release()
		for _, f := range made {
			require.NoError(t, f.Check(dir, true, nil))
		}
	}
	require.Empty(t, *found)
}

// storeWithCorruption returns a store with one block of ten samples of series("a"), with one bit
// flipped in the given file.
func storeWithCorruption(t *testing.T, o Options, file string) (x *tester, name string) {
	x = openStore(t, o)
	x.fill("a", base, 10)
	x.freeze()
	if o.Manual {
		x.flush()
	}
	eventually(t, "the block", func() bool { return len(x.BlockMetas()) == 1 })
	name = filepath.Join(x.blocks[0].Dir(), filepath.FromSlash(file))
	b, err := os.ReadFile(name)
	require.NoError(t, err)
	at := int64(len(b) - 5)
	if file == "index" { // The first series follows the symbol table, aligned to 16 bytes.
		at = (5+4+int64(binary.BigEndian.Uint32(b[5:]))+4+15)/16*16 + 2
	}
	flipBit(t, name, at)
	return x, name
}

const chunksFile, indexFile = "chunks/000001", "index"

// Corruption found while resolving a delete or deduplicating an import is reported to OnDamage,
// because the apply goroutine has already moved on.
func TestBackgroundWorkReportsCorruption(t *testing.T) {
	for name, tc := range map[string]struct {
		file string
		do   func(x *tester) error
	}{
		"delete": {indexFile, func(x *tester) error {
			x.delete("a", base, base+1)
			_, err := x.ResolveDeletesOne()
			return err
		}},
		"import": {chunksFile, func(x *tester) error {
			dir := filepath.Dir(x.opts.Dir)
			x.beginImport(dir, x.prepared(dir, base, 2, 1))
			_, err := x.DeduplicateOne()
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			var found []error
			x, _ := storeWithCorruption(t, Options{
				Manual: true, OnDamage: func(err error) { found = append(found, err) },
			}, tc.file)
			require.ErrorContains(t, tc.do(x), "checksum mismatch")
			x.scrubSuspects(rate.NewLimiter(rate.Inf, blocks.ReadSize))
			require.Len(t, found, 1)
			require.ErrorIs(t, found[0], durable.ErrCorrupt)
		})
	}
}

// A read that encounters corruption fails and triggers an immediate scrub, even if periodic scrubs
// are disabled.
func TestScrubOnDemand(t *testing.T) {
	lookUp := func(x *tester) error {
		_, _, err := x.Lookup(nil, series("a"), base+1)
		return err
	}
	for name, tc := range map[string]struct {
		file    string
		every   time.Duration
		trigger func(x *tester) error
		wantErr string
	}{
		"look-up":              {chunksFile, 0, lookUp, durable.ErrCorrupt.Error()},
		"look-up in the index": {indexFile, 0, lookUp, durable.ErrCorrupt.Error()},
		"query": {chunksFile, time.Hour, func(x *tester) error {
			q, err := x.Querier(base, base+partition)
			require.NoError(t, err)
			defer q.Close()
			ss := q.Select(t.Context(), true, nil, named("a")...)
			require.True(t, ss.Next())
			it := ss.At().Iterator(nil)
			for it.Next() != chunkenc.ValNone {
			}
			return it.Err()
		}, "checksum mismatch"},
		"clean": {chunksFile, 0, func(x *tester) error {
			x.delete("a", base, base)
			return x.Clean(t.Context())
		}, "checksum"},
		"explicit scrub": {chunksFile, 0, func(x *tester) error { x.Scrub(); return nil }, ""},
		"periodic scrub": {chunksFile, 200 * time.Millisecond, func(*tester) error { return nil }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			found := make(chan error, 1)
			x, name := storeWithCorruption(t, Options{ScrubInterval: tc.every, OnDamage: func(err error) {
				select {
				case found <- err:
				default:
				}
			}}, tc.file)
			if err := tc.trigger(x); tc.wantErr != "" {
				require.ErrorContains(t, err, tc.wantErr)
			}
			select {
			case err := <-found:
				require.ErrorIs(t, err, durable.ErrCorrupt)
				require.ErrorContains(t, err, name)
			case <-time.After(deadline):
				require.FailNow(t, "no scrub reported the corruption")
			}
		})
	}
}

// A file that the OS refuses to read may be intact, so it must not be reported as corrupt.
func TestUnreadableIsNotDamaged(t *testing.T) {
	var found []error
	x := openStore(t, Options{Manual: true, OnDamage: func(err error) { found = append(found, err) }})
	x.fill("a", base, 10)
	x.freezeFlush()
	block := x.blocks[0]
	for _, f := range block.Files.Files {
		name := filepath.Join(block.Dir(), f.Path)
		for what, do := range map[string]func() error{
			"scrub": func() error { return x.scrub(rate.NewLimiter(rate.Inf, blocks.ReadSize)) },
			"check": func() error { return f.CheckFile(block.Dir()) },
		} {
			var err error
			filetest.AsUnprivilegedUser(t, x.opts.Dir, name, func() { err = do() })
			require.ErrorIs(t, err, syscall.EACCES, what)
			require.NotErrorIs(t, err, durable.ErrCorrupt, what)
			require.ErrorContains(t, err, name, what)
			require.NoError(t, do())
		}
	}
	require.Empty(t, found)
	require.NoError(t, os.Remove(filepath.Join(block.Dir(), indexFile)))
	require.ErrorIs(t, x.scrub(rate.NewLimiter(rate.Inf, blocks.ReadSize)), durable.ErrCorrupt, "a missing file must count as corruption")
}
