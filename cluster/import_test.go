// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// blockOf returns a tar archive of a block with the samples [from, to). They are those of
// testNode.write, but with negated values.
func blockOf(t testing.TB, from, to int) *bytes.Buffer {
	t.Helper()
	dir := t.TempDir()
	writeBlock(t, dir, from, to)
	return packDir(t, dir)
}

func writeBlock(t testing.TB, dir string, from, to int) {
	t.Helper()
	w, err := tsdb.NewBlockWriter(slog.New(slog.DiscardHandler), dir, math.MaxInt64/4)
	require.NoError(t, err)
	app := w.AppenderV2(t.Context())
	for i := from; i < to; i++ {
		ls := labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))
		_, err := app.Append(0, ls, 0, 1_000_000+int64(i), float64(-i), nil, nil, storage.AppendV2Options{})
		require.NoError(t, err)
	}
	require.NoError(t, app.Commit())
	_, err = w.Flush(t.Context())
	require.NoError(t, err)
	require.NoError(t, w.Close())
}

func packDir(t testing.TB, dir string) *bytes.Buffer {
	t.Helper()
	var b bytes.Buffer
	out := tar.NewWriter(&b)
	require.NoError(t, out.AddFS(os.DirFS(dir)))
	require.NoError(t, out.Close())
	return &b
}

func (n *testNode) mustImport(b io.Reader) *imports.Report {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), time.Minute)
	defer cancel()
	r, err := n.Import(ctx, imports.Options{}, b)
	require.NoError(n.t, err)
	return r
}

// values returns the values of series i in time order.
func (n *testNode) values(i int) (vs []float64) {
	n.t.Helper()
	q, err := n.fsm.Querier(0, 1<<40)
	require.NoError(n.t, err)
	defer q.Close()
	ss := q.Select(context.Background(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "i", fmt.Sprint(i)))
	for ss.Next() {
		for it := ss.At().Iterator(nil); it.Next() != 0; {
			_, v := it.At()
			vs = append(vs, v)
		}
	}
	require.NoError(n.t, ss.Err())
	return vs
}

func (n *testNode) importDirs() []string {
	n.t.Helper()
	dirs, err := filepath.Glob(filepath.Join(n.cfg.Dir, "imports", "*"))
	require.NoError(n.t, err)
	return dirs
}

// An import through a follower is visible on all nodes when the call returns. Existing samples take
// precedence over imported ones.
func TestImport(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		_, rest := leaderOf(t, nodes)
		for i := range 10 {
			rest[0].mustWrite(i)
		}
		r := rest[0].mustImport(blockOf(t, 5, 25))
		require.EqualValues(t, 20, r.Samples)
		require.EqualValues(t, 5, r.Duplicates)
		require.Len(t, r.Blocks, 1)
		require.EqualValues(t, 20, r.Blocks[0].Series)
		require.EqualValues(t, 1_000_005, r.Blocks[0].MinTime)
		for _, n := range nodes {
			require.Equal(t, 25, n.count(), n.ID())
			require.Equal(t, []float64{7}, n.values(7), n.ID())
			require.Equal(t, []float64{-17}, n.values(17), n.ID())
		}
		again := rest[1].mustImport(blockOf(t, 5, 25))
		require.EqualValues(t, 20, again.Duplicates, "a repeated import must add nothing")
		report, err := rest[1].Digest(t.Context(), []entry.TimeRange{{Mint: math.MinInt64, Maxt: math.MaxInt64}})
		require.NoError(t, err)
		require.Equal(t, consistency.Equal, report.Result)
	})
}

// A member whose disk is full does not hold up an import, and fetches the blocks once it has space.
// A member that is only low still replicates, so the import must not be committed without it.
func TestImportWithFullMember(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes, free := startWithDisks(t)
		leader, rest := leaderOf(t, nodes)
		full, other := rest[0], rest[1]
		setDisk := func(n *testNode, bytes int64, level string) {
			free[n.ID()].Store(bytes)
			n.waitDisk(level)
			other.eventually("the level is known", func() bool { return other.Roster.Reports()[n.ID()].Disk == level })
		}
		setDisk(full, minFree-1, "low")
		_, err := other.Import(t.Context(), imports.Options{}, blockOf(t, 0, 20))
		require.ErrorContains(t, err, "not all members could fetch the blocks: node "+full.ID())

		setDisk(full, minFree/4, "critical")
		other.mustImport(blockOf(t, 0, 20))
		leader.writeMany(20, 30)
		other.waitCount(30)
		require.Zero(t, full.count())

		setDisk(full, minFree-1, "low")
		full.waitCount(30)
		setDisk(full, 2*minFree, "")
		full.waitReady()
		require.Equal(t, leader.content(), full.content())

		free[leader.ID()].Store(minFree / 4)
		setDisk(full, minFree/4, "critical")
		setDisk(leader, minFree/4, "critical")
		_, err = other.Import(t.Context(), imports.Options{}, blockOf(t, 30, 40))
		require.ErrorContains(t, err, cluster.ErrDiskFull.Error(), "a quorum needs the blocks")
	})
}

// Thanos keeps the external labels that distinguish replicas in meta.json, not in the series. An
// import warns that it does not add them.
func TestImportWarnsOfExternalLabels(t *testing.T) {
	simulate(t, func(t *sim) {
		dir := t.TempDir()
		writeBlock(t, dir, 0, 5)
		metas, err := filepath.Glob(filepath.Join(dir, "*", "meta.json"))
		require.NoError(t, err)
		require.Len(t, metas, 1)
		text, err := os.ReadFile(metas[0])
		require.NoError(t, err)
		with := func(thanos string) io.Reader {
			require.NoError(t, os.WriteFile(metas[0], bytes.Replace(text, []byte("{"), []byte(`{"thanos": `+thanos+","), 1), 0o600))
			return packDir(t, dir)
		}
		own := labels.FromStrings("cluster", "c")
		n := startNode(t, cluster.Config{NodeID: "n0", BootstrapExpect: 1, Settings: func() entry.Settings { return entry.Settings{ExternalLabels: own} }})
		n.waitReady()
		require.Eventually(t, func() bool { return labels.Equal(own, n.fsm.Settings().ExternalLabels) }, time.Minute, 10*time.Millisecond)
		block := filepath.Base(filepath.Dir(metas[0]))
		require.Equal(t, []string{"block " + block + `: the Thanos external labels {replica="a"} are not added to its series`},
			n.mustImport(with(`{"labels": {"replica": "a", "cluster": "c"}, "downsample": {"resolution": 0}}`)).Warnings)
		require.Empty(t, n.mustImport(with(`{"labels": {"cluster": "c"}}`)).Warnings, "the cluster's own external labels need no warning")
		require.Empty(t, n.mustImport(with(`{"labels": {}}`)).Warnings)
		require.Empty(t, n.mustImport(with(`"something else"`)).Warnings)
		require.Empty(t, n.mustImport(blockOf(t, 0, 5)).Warnings)
	})
}

// An invalid archive or block is rejected and changes nothing.
func TestImportRejectsInvalidInput(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		good := blockOf(t, 0, 100).Bytes()
		file := func(name, content string) []byte {
			var b bytes.Buffer
			w := tar.NewWriter(&b)
			require.NoError(t, w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content)), Mode: 0o644}))
			_, err := io.WriteString(w, content)
			require.NoError(t, err)
			require.NoError(t, w.Close())
			return b.Bytes()
		}
		for name, b := range map[string][]byte{
			"empty":             nil,
			"not a tar archive": bytes.Repeat([]byte("x"), 2000),
			"truncated":         good[:len(good)/2],
			"outside":           file("../../x/meta.json", "{}"),
			"absolute":          file("/x/meta.json", "{}"),
			"unknown file":      file("x/passwd", "{}"),
			"no index":          file("x/meta.json", `{"version":1,"minTime":0,"maxTime":9}`),
			"flipped":           flipped(t, good),
			"short tombstones":  shortTombstones(t, good),
		} {
			_, err := n.Import(t.Context(), imports.Options{}, bytes.NewReader(b))
			require.ErrorIs(t, err, imports.ErrRejected, name)
			t.Log(name, err)
		}
		require.Empty(t, n.importDirs())
		require.Zero(t, n.count())
		n.mustImport(bytes.NewReader(good))
		require.Equal(t, 100, n.count())
	})
}

// An archive can be truncated between two files if its sender is killed. It must be rejected, or a
// block or its tombstones could be silently missing.
func TestImportOfTruncatedArchive(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		dir := t.TempDir()
		writeBlock(t, dir, 0, 5)
		writeBlock(t, dir, 5, 10)
		whole := packDir(t, dir).Bytes()
		for i := 0; i < len(whole); i += 128 {
			_, err := n.Import(t.Context(), imports.Options{}, bytes.NewReader(whole[:i]))
			require.ErrorIs(t, err, imports.ErrRejected, "%d of %d bytes", i, len(whole))
			require.ErrorContains(t, err, "is truncated")
		}
		require.Zero(t, n.count())
		require.Empty(t, n.importDirs())
		padded := bytes.NewReader(append(whole, make([]byte, 10<<10)...))
		n.mustImport(padded)
		require.Zero(t, padded.Len(), "the import must read the whole request, including padding")
		require.Equal(t, 10, n.count())
	})
}

// A sparse file of any size takes no space in a tar archive, but would fill the disk when
// extracted.
func TestImportOfSparseFile(t *testing.T) {
	simulate(t, func(t *sim) {
		n := startNode(t, cluster.Config{NodeID: "n0"})
		n.waitReady()
		for _, bits := range []int{50, 61, 62} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			_, err := n.Import(ctx, imports.Options{}, bytes.NewReader(sparseTar(t, "x/index", 1<<bits)))
			cancel()
			require.ErrorIs(t, err, cluster.ErrDiskFull, "%d bits", bits)
		}
		require.Empty(t, n.importDirs())
	})
}

// sparseTar returns a tar archive with one sparse file that has no data. Package tar can read such
// archives but cannot write them.
func sparseTar(t *sim, name string, size int64) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	add := func(name, content string) {
		require.NoError(t, w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content)), Mode: 0o644, Format: tar.FormatUSTAR}))
		_, err := io.WriteString(w, content)
		require.NoError(t, err)
	}
	var records string
	for _, r := range []string{"major=1", "minor=0", "name=" + name, fmt.Sprint("realsize=", size)} {
		r = " GNU.sparse." + r + "\n"
		records += fmt.Sprint(len(r)+2) + r
	}
	add("x", records)
	b.Bytes()[156] = tar.TypeXHeader
	sum := 0
	for i, c := range b.Bytes()[:512] {
		if i >= 148 && i < 156 {
			c = ' '
		}
		sum += int(c)
	}
	copy(b.Bytes()[148:], fmt.Sprintf("%06o\x00 ", sum))
	add(name, "0\n"+string(make([]byte, 510)))
	require.NoError(t, w.Close())
	return b.Bytes()
}

// shortTombstones truncates the tombstones file in the archive to eight bytes, which makes TSDB
// panic.
func shortTombstones(t testing.TB, b []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	in, w := tar.NewReader(bytes.NewReader(b)), tar.NewWriter(&out)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			require.NoError(t, w.Close())
			return out.Bytes()
		}
		require.NoError(t, err)
		if filepath.Base(h.Name) == "tombstones" {
			h.Size = 8
		}
		require.NoError(t, w.WriteHeader(h))
		_, err = io.CopyN(w, in, h.Size)
		require.NoError(t, err)
	}
}

// flipped returns a copy of the archive with one bit of a chunk flipped.
func flipped(t testing.TB, b []byte) []byte {
	t.Helper()
	b = bytes.Clone(b)
	i := bytes.Index(b, []byte{0x85, 0xbd, 0x40, 0xdd}) // The magic number of a chunk segment.
	require.Positive(t, i)
	b[i+20] ^= 1
	return b
}

// missedImport starts a cluster and runs an import while one node is down. That node stays down.
func missedImport(t *sim) (up []*testNode, down *testNode) {
	t.Helper()
	nodes := startCluster(t, nil)
	leader, rest := leaderOf(t, nodes)
	rest[1].crash()
	require.Eventually(t, func() bool {
		_, err := leader.Import(t.Context(), imports.Options{}, blockOf(t, 0, 30))
		return err == nil
	}, time.Minute, 100*time.Millisecond)
	time.Sleep(11 * time.Minute) // Wait until the files are no longer held open for other nodes.
	return []*testNode{leader, rest[0]}, rest[1]
}

// A node that cannot fetch the imported blocks waits for them, and can be stopped while it waits.
func TestImportWaitsForMissingBlocks(t *testing.T) {
	simulate(t, func(t *sim) {
		up, down := missedImport(t)
		hide := func(from, to string) {
			for _, n := range up {
				for _, dir := range n.importDirs() {
					require.NoError(t, os.Rename(filepath.Join(dir, from), filepath.Join(dir, to)))
					if from == "list" {
						require.NoError(t, os.WriteFile(filepath.Join(dir, from), []byte("no list"), 0o644))
					}
				}
			}
		}
		hide("list", "hidden")
		for range 2 {
			down.start()
			down.eventually("waiting", func() bool { return down.metric("deucalion_raft_import_waiting") == 1 })
			require.Error(t, down.Ready())
			down.stop()
		}
		down.start()
		down.eventually("waiting", func() bool { return down.metric("deucalion_raft_import_waiting") == 1 })
		hide("hidden", "list")
		down.waitCount(30)
		down.waitReady()
		require.Zero(t, down.metric("deucalion_raft_import_waiting"))

		// A node that has lost its copy of the import fetches it again when it replays the log.
		down.crash()
		require.NoError(t, os.RemoveAll(filepath.Join(down.cfg.Dir, "imports")))
		down.start()
		down.waitCount(30)
		require.Len(t, down.importDirs(), 1)
	})
}

// If no node has the imported blocks any more, the FSM of a node that needs them stops with an
// error that says so.
func TestImportWithLostBlocks(t *testing.T) {
	simulate(t, func(t *sim) {
		up, down := missedImport(t)
		for _, n := range up {
			require.NoError(t, os.RemoveAll(filepath.Join(n.cfg.Dir, "imports")))
		}
		down.start()
		down.eventually("stopped", func() bool { return down.fsm.Err() != nil })
		require.ErrorContains(t, down.fsm.Err(), "no member has the import's files anymore")
		require.Zero(t, down.count())
		require.ErrorIs(t, down.Ready(), cluster.ErrFSMFailed)
		require.Equal(t, 30, up[0].count(), "the other nodes must keep working")
	})
}

// The files of an import are deleted once no log has its entry. After another member has fetched
// one of them, they are kept for a while, because it may need more.
func TestImportTidied(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, func(c *cluster.Config) { c.TrailingLogBytes, c.LogSegmentBytes = 1, 64<<10 })
		leader, rest := leaderOf(t, nodes)
		r := leader.mustImport(blockOf(t, 0, 30))
		time.Sleep(3 * time.Minute)
		for _, n := range nodes {
			require.Len(t, n.importDirs(), 1, n.ID())
		}
		leader.padLog()
		for _, n := range nodes {
			n.eventually("the import entry is truncated from the log", func() bool {
				_ = n.Snapshot(t.Context())
				return n.Log.FirstLogIndex() > r.Index
			})
		}
		from := transport.FileSource{From: rest[0].RPC, Node: leader.ID(), Kind: "import", ID: filepath.Base(leader.importDirs()[0])}
		require.NoError(t, from.Touch(t.Context(), r.Blocks[0].ULID+"/index", 0))
		time.Sleep(2 * time.Minute)
		require.Len(t, leader.importDirs(), 1, "recently fetched files must be kept")
		require.Empty(t, rest[0].importDirs())
		time.Sleep(9 * time.Minute)
		for _, n := range nodes {
			require.Empty(t, n.importDirs())
			require.Equal(t, 30, n.count())
		}
		leader.crash()
		leader.start()
		leader.waitCount(30)
	})
}
