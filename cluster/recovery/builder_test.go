// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"context"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

var discard = slog.New(slog.DiscardHandler)

// builder writes the data directory of a node without running Raft.
type builder struct {
	t     *testing.T
	dir   string
	fsm   *fsm.FSM
	store *snapshotstore.Store
	log   []*raft.Log
	taken []string // Data directories of the snapshots.
}

func newBuilder(t *testing.T) *builder {
	b := &builder{t: t, dir: t.TempDir()}
	require.NoError(t, os.Mkdir(filepath.Join(b.dir, "raft"), 0o755))
	_, err := gossip.NodeID(filepath.Join(b.dir, "raft"), "n", discard)
	require.NoError(t, err)
	b.store, err = snapshotstore.Open(b.dir, discard)
	require.NoError(t, err)
	b.fsm, err = fsm.Open(fsm.Options{Dir: b.dir, Storage: storage.Options{Manual: true}}, "")
	require.NoError(t, err)
	b.apply(entry.EncodeSettings(entry.Settings{ClusterID: "old", MinVersion: entry.Level}))
	return b
}

func (b *builder) next() uint64 { return uint64(len(b.log) + 1) }

func (b *builder) apply(data []byte) fsm.Result {
	e := &raft.Log{Index: b.next(), Term: 2, Data: append([]byte(nil), data...)}
	b.log = append(b.log, e)
	r := b.fsm.Apply(e.Index, e.Term, e.Data)
	require.Empty(b.t, r.Err)
	b.fsm.Publish(e.Index, e.Term)
	return r
}

func (b *builder) Propose(_ context.Context, data []byte) (fsm.Result, error) {
	return b.apply(data), nil
}

func (b *builder) ProposeWith(ctx context.Context, data []byte, _ entry.Mode) (fsm.Result, error) {
	return b.Propose(ctx, data)
}

func (b *builder) ReadIndex(context.Context) (uint64, error) { return b.next() - 1, nil }

func seriesLabels(i int) labels.Labels {
	return labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))
}

// write adds a sample at t to the series in [from, to). Each value is unique.
func (b *builder) write(t int64, from, to int) {
	batch := b.fsm.NewBatch()
	defer batch.Release()
	for i := from; i < to; i++ {
		batch.Series(seriesLabels(i))
		batch.Add(storage.Sample{T: t, V: float64(t*1000) + float64(i)})
	}
	_, err := batch.Commit(b.t.Context(), b)
	require.NoError(b.t, err)
}

func (b *builder) put(key, value string) {
	b.apply((&entry.Append{Claim: entry.WriteOptions{Values: map[string][]byte{key: []byte(value)}}}).Encode())
}

func (b *builder) delete(series string, maxt int64) {
	b.apply(entry.EncodeDelete(entry.Delete{Maxt: maxt, Selectors: [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "i", series)}}}))
}

func (b *builder) snapshot() {
	s, err := b.fsm.Snapshot()
	require.NoError(b.t, err)
	defer s.Release()
	sink, err := b.store.Create(1, s.Index(), 2, raft.Configuration{Servers: []raft.Server{{ID: "n"}}}, 1, nil)
	require.NoError(b.t, err)
	require.NoError(b.t, snapshotstore.Persist(b.t.Context(), s, sink))
	require.NoError(b.t, sink.Close())
	dir, _ := b.store.Latest()
	b.taken = append(b.taken, dir)
}

// finish writes the log from the index first on, and returns all samples.
func (b *builder) finish(kind string, first uint64) map[point]float64 {
	zero := func() uint64 { return 0 }
	s, err := raftlog.Open(raftlog.Options{
		Dir: filepath.Join(b.dir, "raft"), Kind: kind, SegmentBytes: 32 << 10,
		KeepFrom: zero, Snapshot: zero, Applied: zero, Logger: discard, Metrics: raftlog.NewMetrics(nil), OnFatal: func(error) {},
	})
	require.NoError(b.t, err)
	require.NoError(b.t, s.SetTerm(2))
	for _, e := range b.log[first-1:] {
		require.NoError(b.t, s.Log.StoreLog(e))
	}
	require.NoError(b.t, s.Close())
	defer b.fsm.Close()
	return samples(b.t, b.fsm)
}

// damage changes the files of a snapshot that match pattern. A nil result removes the file.
func (b *builder) damage(snapshot int, pattern string, change func([]byte) []byte) {
	require.NoError(b.t, os.RemoveAll(filepath.Join(b.dir, "live"))) // It would keep an intact copy.
	names, err := filepath.Glob(filepath.Join(b.taken[snapshot], pattern))
	require.NoError(b.t, err)
	require.NotEmpty(b.t, names, pattern)
	for _, name := range names {
		data, err := os.ReadFile(name)
		require.NoError(b.t, err)
		require.NoError(b.t, os.Remove(name)) // The other snapshot may have a hard link.
		if data = change(data); data != nil {
			require.NoError(b.t, os.WriteFile(name, data, 0o644))
		}
	}
}

type point struct {
	series string
	t      int64
}

func samples(t *testing.T, f *fsm.FSM) map[point]float64 {
	q, err := f.Querier(allTime.Mint, allTime.Maxt)
	require.NoError(t, err)
	defer q.Close()
	all := map[point]float64{}
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	for set.Next() {
		it := set.At().Iterator(nil)
		for it.Next() != chunkenc.ValNone {
			at, v := it.At()
			all[point{set.At().Labels().Get("i"), at}] = v
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
	return all
}

func checksums(t *testing.T, dir string) map[string]uint32 {
	sums := map[string]uint32{}
	require.NoError(t, filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		var data []byte
		if err == nil && !e.IsDir() {
			data, err = os.ReadFile(name)
		}
		sums[name] = crc32.ChecksumIEEE(data)
		return err
	}))
	return sums
}

func replayed(t *testing.T, dir string) *DataDir {
	d, err := Open(dir, discard)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, d.Close()) })
	require.NoError(t, d.Replay(t.Context()))
	return d
}

// salvage recovers dir after a dry run, and returns the state from which the node would start.
func salvage(t *testing.T, dir string) (*DataDir, *fsm.FSM) {
	before := checksums(t, dir)
	require.NoError(t, replayed(t, dir).Close())
	require.Equal(t, before, checksums(t, dir), "a dry run must change nothing")
	d := replayed(t, dir)
	_, err := d.Recover(t.Context())
	require.NoError(t, err)
	require.NoError(t, d.Close())
	return d, restored(t, dir)
}

func restored(t *testing.T, dir string) *fsm.FSM {
	require.NoError(t, snapshotstore.VerifyBlocks(dir, nil))
	store, err := snapshotstore.Open(dir, discard)
	require.NoError(t, err)
	require.Zero(t, store.CorruptIndex())
	latest, ok := store.Latest()
	require.True(t, ok)
	f, err := fsm.Open(fsm.Options{Dir: dir}, latest)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Close()) })
	return f
}

// requireAccounted checks that f has only samples of want, and that d reports each one that it
// lacks. It returns their number.
func requireAccounted(t *testing.T, want map[point]float64, d *DataDir, f *fsm.FSM) (missing int) {
	got := samples(t, f)
	for p, v := range got {
		if original, ok := want[p]; !ok || original != v {
			t.Fatalf("sample %v with value %v was deleted or never written", p, v)
		}
	}
	for p := range want {
		if _, ok := got[p]; !ok {
			require.True(t, tombstones.Interval{Mint: p.t, Maxt: p.t}.IsSubrange(d.lost), "the loss of %v is not reported: %v", p, d.Problems)
		}
	}
	return len(want) - len(got)
}
