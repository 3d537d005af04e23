// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"fmt"
	"hash/crc32"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func (b *builder) flush() {
	b.fsm.Storage().Freeze()
	_, err := b.fsm.Storage().FlushOne()
	require.NoError(b.t, err)
}

// flushedHistory has all samples in blocks. Series 0 and 1 get new samples after an unbounded delete.
// The log has the second delete, and starts too late to replace a snapshot.
func flushedHistory(t *testing.T) (*builder, map[point]float64) {
	b := newBuilder(t)
	b.write(1, 0, series)
	b.flush()
	b.delete("0", math.MaxInt64)
	b.write(2, 0, series)
	b.flush()
	b.snapshot()
	first := b.next()
	b.delete("1", math.MaxInt64)
	for at := range int64(20) {
		b.write(3+at, 0, series)
	}
	b.flush()
	b.snapshot()
	b.write(30, 0, series)
	b.flush()
	return b, b.finish(raftlog.WAL, first)
}

// copyWithout copies dir without its hard links, and without the paths that match a pattern.
func copyWithout(t *testing.T, dir string, patterns ...string) string {
	to := t.TempDir()
	require.NoError(t, os.CopyFS(to, os.DirFS(dir)))
	for _, pattern := range patterns {
		names, err := filepath.Glob(filepath.Join(to, pattern))
		require.NoError(t, err)
		require.NotEmpty(t, names, pattern)
		for _, name := range names {
			require.NoError(t, os.RemoveAll(name))
		}
	}
	return to
}

// failStart takes the steps of a start that precede the check of the log.
func failStart(t *testing.T, dir string) {
	store, err := snapshotstore.Open(dir, discard)
	require.NoError(t, err)
	f, err := fsm.Open(fsm.Options{Dir: dir}, "")
	require.NoError(t, err)
	require.NoError(t, store.Restore(f))
	require.NoError(t, f.Close())
	stores, err := (&DataDir{logger: discard}).openStores(filepath.Join(dir, "raft"), raftlog.WAL)
	if err == nil {
		require.NoError(t, stores.Close())
	}
}

func TestFileCopy(t *testing.T) {
	b, want := flushedHistory(t)
	const data = "snapshots-raft/*/data/"
	first, both := []point{{"0", 1}}, []point{{"0", 1}, {"1", 1}, {"1", 2}}
	for name, c := range map[string]struct {
		missed    []string
		undeleted []point // The copy has no record of their deletes.
	}{
		"nothing":                {},
		"snapshots":              {[]string{"snapshots-raft"}, first},
		"files of the snapshots": {[]string{data + "blocks/*/*", data + "state", data + "manifest.json"}, first},
		"blocks":                 {missed: []string{data + "blocks"}},
		"blocks and manifests":   {missed: []string{data + "blocks", data + "manifest.json"}},
		"all but tombstones":     {missed: []string{data + "blocks/*/[cim]*", data + "state", data + "manifest.json", "raft/wal"}},
		"other half":             {missed: []string{data + "blocks/*/index", "live/*/chunks"}},
		"log":                    {missed: []string{"raft/wal"}},
		"log metadata and live":  {missed: []string{"raft/wal/*.db", "live"}},
		"first segment and live": {missed: []string{"raft/wal/*0005-*.wal", "live"}},
		"snapshots and segment":  {[]string{"snapshots-raft", "raft/wal/*2.wal"}, first},
		"snapshots and log":      {[]string{"snapshots-raft", "raft/wal", "raft/stable.db"}, both},
	} {
		for _, starts := range []int{0, 2} {
			t.Run(fmt.Sprint(name, "/", starts), func(t *testing.T) {
				dir := copyWithout(t, b.dir, c.missed...)
				require.NoError(t, os.MkdirAll(filepath.Join(dir, "snapshots-raft"), 0o755))
				for range starts {
					failStart(t, dir)
					dir = copyWithout(t, dir) // raft-wal keeps its lock after a failure, until the process ends.
				}
				d, f := salvage(t, dir)
				got := samples(t, f)
				for _, p := range c.undeleted {
					require.Contains(t, fmt.Sprint(d.Problems), "repeat those deletes")
					delete(got, p)
				}
				require.Equal(t, len(want), len(got), "%q %q", d.Corrupt, d.Problems)
				require.Equal(t, want, got)
				require.EqualValues(t, 30, f.MaxTime())
			})
		}
	}
}

// Whichever other files a copy misses or truncates, the blocks in live/ are enough.
func TestFileCopyWithRandomGaps(t *testing.T) {
	b, want := flushedHistory(t)
	for seed := range uint64(20) {
		random, dir := rand.New(rand.NewPCG(seed, 0)), copyWithout(t, b.dir)
		for _, root := range []string{"snapshots-raft", "raft/wal"} {
			require.NoError(t, filepath.Walk(filepath.Join(dir, root), func(name string, info os.FileInfo, err error) error {
				switch {
				case err != nil || info.IsDir() || random.IntN(3) > 0:
					return err
				case random.IntN(2) == 0:
					return os.Truncate(name, info.Size()/2)
				}
				return os.Remove(name)
			}))
		}
		if seed%2 == 0 {
			failStart(t, dir)
		}
		d, f := salvage(t, dir)
		got := samples(t, f)
		for p, v := range want {
			if got[p] != v {
				t.Fatalf("seed %d: sample %v is missing: %q %q", seed, p, d.Corrupt, d.Problems)
			}
		}
		if len(got) > len(want) {
			require.Contains(t, fmt.Sprint(d.Problems), "deletes", "seed %d", seed)
		}
	}
}

func TestOnlyTemporarySnapshots(t *testing.T) {
	b, first := history(t)
	want := b.finish(raftlog.WAL, first)
	for _, data := range b.taken {
		require.NoError(t, os.Rename(filepath.Dir(data), filepath.Dir(data)+durable.TmpSuffix))
	}
	failStart(t, b.dir)
	d, f := salvage(t, b.dir)
	require.Zero(t, requireAccounted(t, want, d, f))
	require.Empty(t, d.Problems)
}

func TestInvalidStateWithValidChecksum(t *testing.T) {
	b, first := history(t)
	want := b.finish(raftlog.WAL, first)
	for i, dir := range b.taken {
		m, err := snapshot.ReadManifest(dir)
		require.NoError(t, err)
		b.damage(i, state, func(data []byte) []byte {
			data = cutEnd(data)
			m.State.Size, m.State.CRC32C = int64(len(data)), crc32.Checksum(data, durable.Castagnoli)
			return data
		})
		b.damage(i, snapshot.ManifestName, remove)
		require.NoError(t, m.Write(dir))
	}
	d, f := salvage(t, b.dir)
	require.Zero(t, requireAccounted(t, want, d, f))
}

func TestOneCorruptChunkWeighsLessThanMissingEntries(t *testing.T) {
	const hour = 3_600_000
	build := func(current, corrupt bool) *DataDir {
		b := newBuilder(t)
		b.write(1, 0, series)
		b.write(2*hour-1, 0, series)
		b.flush()
		b.snapshot()
		first := b.next()
		if current {
			b.write(3*hour, 0, series)
		}
		b.finish(raftlog.WAL, first)
		if corrupt {
			b.damage(0, "blocks/*/chunks/*", flip)
		}
		return replayed(t, b.dir)
	}
	ranked := []*DataDir{build(true, false), build(true, true), build(false, false)}
	for i, a := range ranked {
		for k, b := range ranked {
			require.Equal(t, i < k, a.Newer(b), "%d and %d", i, k)
		}
	}
	require.Contains(t, fmt.Sprint(ranked[1].Problems), "corrupt chunks: 1;")
}

// Relaxing a retention policy deletes what its rules have expired, all at one log index.
func TestFileCopyKeepsDeletesOfAllRules(t *testing.T) {
	policy, err := expiry.Parse([]byte(`rules: [{match: '{i="0"}', retention: 1d}, {match: '{i="1"}', retention: 2d}]`))
	require.NoError(t, err)
	b := newBuilder(t)
	b.write(1, 0, series)
	b.flush()
	beforeRewrite := os.DirFS(copyWithout(t, filepath.Join(b.dir, "live")))
	b.apply(entry.EncodeExpiry(entry.Expiry{Policy: policy.At((72 * time.Hour).Milliseconds())}))
	b.apply(entry.EncodeExpiry(entry.Expiry{}))
	b.snapshot()
	first := b.next()
	b.write(2, 0, series)
	want := b.finish(raftlog.WAL, first)
	require.NotContains(t, want, point{"0", 1})

	dir := copyWithout(t, b.dir, "live", "snapshots-raft/*/data/blocks", "snapshots-raft/*/data/manifest.json")
	require.NoError(t, os.CopyFS(filepath.Join(dir, "live"), beforeRewrite))
	_, f := salvage(t, dir)
	require.Equal(t, want, samples(t, f))
}
