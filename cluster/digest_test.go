// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/filetest"
)

var everything = []entry.TimeRange{{Mint: math.MinInt64, Maxt: math.MaxInt64}}

func (n *testNode) digest(ranges []entry.TimeRange) *protocol.DigestReport {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), 60*time.Second)
	defer cancel()
	r, err := n.Digest(ctx, ranges)
	require.NoError(n.t, err)
	return r
}

// digestOfAll repeats a consistency check until every member has a result. The others may not know
// yet that a node is back, or the node may still be computing a digest that it missed.
func (n *testNode) digestOfAll(ranges []entry.TimeRange) (r *protocol.DigestReport) {
	n.t.Helper()
	n.eventually("all members return a digest", func() bool {
		r = n.digest(ranges)
		return !slices.ContainsFunc(r.Nodes, func(d protocol.DigestNode) bool { return d.Result == nil || d.Result.Err != "" })
	})
	return r
}

// statusOf returns the digest status field of node id as n sees it, or nil if it is not present.
func (n *testNode) statusOf(id string) *protocol.DigestStatus {
	for _, s := range n.Reporter.PollMembers(n.t.Context()) {
		if s.ID == id {
			status, ok := protocol.DigestField.Get(s).LastKnown()
			if !ok || s.Attributes().Stale {
				return nil
			}
			return &status
		}
	}
	return nil
}

// awaitStatus retries statusOf until there is a result, because a node on a busy machine may not
// respond in time.
func (n *testNode) awaitStatus(id string) (s *protocol.DigestStatus) {
	n.t.Helper()
	n.eventually("there is a digest status for "+id, func() bool { s = n.statusOf(id); return s != nil })
	return s
}

// One sample value changes on one node's disk, with valid checksums. Only a comparison of the
// content can detect that, and it must name the node.
func TestDigestFindsOneChangedValue(t *testing.T) {
	simulate(t, func(t *sim) {
		// The corruption below would make the node exit for a repair.
		nodes := startCluster(t, func(c *cluster.Config) { c.OnFatal = func(error) {} })
		nodes[0].writeMany(0, 40)
		for _, n := range nodes {
			r := n.digest(everything)
			require.Equal(t, consistency.Equal, r.Result, "%+v", r)
			require.Len(t, r.Nodes, 3)
			require.EqualValues(t, 40, r.Nodes[0].Result.Ranges[0].Samples)
		}
		leader, rest := leaderOf(t, nodes)
		bad, good := rest[0], rest[1]
		bad.snapshotOfBlocks()
		bad.stop()
		changeOneValue(t, bad.cfg.Dir, "17", 17)
		bad.start()
		bad.waitReady()
		bad.waitCount(40)

		r := good.digestOfAll(everything)
		require.Equal(t, consistency.Mismatch, r.Result, "%+v %+v %+v", *r.Nodes[0].Result, *r.Nodes[1].Result, *r.Nodes[2].Result)
		require.Equal(t, []string{bad.ID()}, r.Differing)
		for _, n := range nodes {
			s := leader.awaitStatus(n.ID())
			require.Equal(t, r.Index, s.Index)
			require.Equal(t, consistency.Mismatch, s.Result)
			require.Equal(t, n == bad, s.Differing)
			require.EqualValues(t, 1, n.metric("deucalion_cluster_digest_mismatch"), n.ID())
		}
		require.Equal(t, consistency.Equal, good.digest([]entry.TimeRange{{Mint: 0, Maxt: 1_000_016}}).Result, "the other samples must be unchanged")
		require.EqualValues(t, 1, good.metric("deucalion_cluster_digest_mismatch"), "a check of another range must not clear the mismatch")
		require.Equal(t, consistency.Equal, leader.awaitStatus(bad.ID()).Result)

		// A chunk with a wrong checksum is reported as an error, not as a mismatch.
		corruptChunks(t, bad.cfg.Dir)
		r = leader.digest(everything)
		require.Equal(t, consistency.Failed, r.Result)
		require.Empty(t, r.Differing)
		require.True(t, leader.awaitStatus(bad.ID()).Differing)
		require.False(t, leader.awaitStatus(good.ID()).Differing)

		bad.crash()
		r = leader.digest(everything)
		require.Equal(t, consistency.Incomplete, r.Result)
		require.EqualValues(t, 1, leader.metric("deucalion_cluster_digest_mismatch"), "an incomplete check must not clear the mismatch")

		restartFromSnapshots(leader, good)
		for _, n := range []*testNode{leader, good} {
			require.EqualValues(t, 1, n.metric("deucalion_cluster_digest_mismatch"), "a restart must not clear the mismatch")
		}
	})
}

// changeOneValue changes the value of the sample of series i in the node's snapshots and updates
// the checksums.
func changeOneValue(t testing.TB, dir, i string, value float64) {
	t.Helper()
	changed := 0
	for _, manifest := range manifests(t, dir) {
		block := filepath.Join(filepath.Dir(manifest), "blocks")
		_ = filepath.WalkDir(block, func(p string, d fs.DirEntry, err error) error {
			if err == nil && d.Name() == "index" && rewriteValue(t, filepath.Dir(p), i, value) {
				changed++
			}
			return err
		})
		sealSnapshot(t, manifest)
	}
	require.NotZero(t, changed)
}

func manifests(t testing.TB, dir string) []string {
	t.Helper()
	var out []string
	require.NoError(t, filepath.WalkDir(filepath.Join(dir, "snapshots-raft"), func(p string, d fs.DirEntry, err error) error {
		if err == nil && d.Name() == "manifest.json" {
			out = append(out, p)
		}
		return err
	}))
	require.NotEmpty(t, out)
	return out
}

// rewriteValue finds series i in the block with TSDB's reader and changes its only sample. It
// reports whether the block has the series.
func rewriteValue(t testing.TB, dir, i string, value float64) bool {
	b, err := tsdb.OpenBlock(nil, dir, nil, nil)
	require.NoError(t, err)
	defer b.Close()
	ir, err := b.Index()
	require.NoError(t, err)
	defer ir.Close()
	p, err := ir.Postings(t.Context(), "i", i)
	require.NoError(t, err)
	var sb labels.ScratchBuilder
	var metas []chunks.Meta
	for p.Next() {
		require.NoError(t, ir.Series(p.At(), &sb, &metas))
		require.Len(t, metas, 1)
		file, offset := chunks.BlockChunkRef(metas[0].Ref).Unpack()
		rewriteChunk(t, filepath.Join(dir, "chunks", fmt.Sprintf("%06d", file+1)), offset, value)
		return true
	}
	require.NoError(t, p.Err())
	return false
}

// rewriteChunk flips a bit of the only value in the XOR chunk at offset. The layout is: length,
// encoding, data (number of samples, first timestamp, first value, ...), CRC-32C.
func rewriteChunk(t testing.TB, name string, offset int, value float64) {
	f, err := os.ReadFile(name)
	require.NoError(t, err)
	length, n := binary.Uvarint(f[offset:])
	body := f[offset+n : offset+n+1+int(length)]
	require.EqualValues(t, chunkenc.EncXOR, body[0])
	require.EqualValues(t, 1, binary.BigEndian.Uint16(body[1:]), "samples")
	_, k := binary.Varint(body[3:])
	v := body[3+k:]
	was, changed := binary.BigEndian.Uint64(v), math.Float64bits(value)^1
	if was == changed {
		return // The file was already changed through another snapshot's hard link.
	}
	require.Equal(t, value, math.Float64frombits(was))
	binary.BigEndian.PutUint64(v, changed)
	binary.BigEndian.PutUint32(f[offset+n+1+int(length):], crc32.Checksum(body, castagnoli))
	require.NoError(t, os.WriteFile(name, f, 0o666))
}

// sealSnapshot updates the checksums and sizes in the manifest of a snapshot.
func sealSnapshot(t testing.TB, manifest string) {
	t.Helper()
	data := filepath.Dir(manifest)
	sum := func(file map[string]any, parts ...string) {
		content, err := os.ReadFile(filepath.Join(append([]string{data}, parts...)...))
		require.NoError(t, err)
		file["size"] = len(content)
		if file["crc32c"] != nil {
			file["crc32c"] = crc32.Checksum(content, castagnoli)
		}
	}
	filetest.EditWithChecksum(t, manifest, func(m map[string]any) {
		for _, x := range m["blocks"].([]any) {
			block := x.(map[string]any)
			for _, y := range block["files"].([]any) {
				file := y.(map[string]any)
				sum(file, "blocks", block["ulid"].(string), file["path"].(string))
			}
		}
	})
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// corruptChunks flips a bit in every chunk file that the running node reads.
func corruptChunks(t testing.TB, dir string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "live", "*", "chunks", "*"))
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, name := range files {
		f, err := os.OpenFile(name, os.O_RDWR, 0)
		require.NoError(t, err)
		fi, err := f.Stat()
		require.NoError(t, err)
		var b [1]byte
		_, err = f.ReadAt(b[:], fi.Size()-5)
		require.NoError(t, err)
		b[0] ^= 1
		_, err = f.WriteAt(b[:], fi.Size()-5)
		require.NoError(t, err)
		require.NoError(t, f.Close())
	}
}

// logBuffer collects log output. Safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// One sample value changes on one node, with valid checksums. The scheduled consistency check must
// find it and notify all nodes.
func TestScheduledDigestFindsOneChangedValue(t *testing.T) {
	simulate(t, func(t *sim) {
		t.digests = 200 * time.Millisecond
		nodes := startCluster(t, nil)
		nodes[0].writeMany(0, 40)
		leader, rest := leaderOf(t, nodes)
		bad := rest[0]
		for _, n := range nodes {
			n.eventually("the scheduled check finds equal data", func() bool {
				s := n.statusOf(n.ID())
				return s != nil && s.Result == consistency.Equal
			})
			require.Zero(t, n.metric("deucalion_cluster_digest_mismatch"))
		}
		bad.snapshotOfBlocks()
		bad.stop()
		changeOneValue(t, bad.cfg.Dir, "17", 17)
		log := &logBuffer{}
		bad.cfg.Logger = slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelError}))
		bad.start()
		bad.waitReady()
		leader.writeAtHour(4) // Completes the partition of the earlier samples.

		for _, n := range nodes {
			n.eventually("the mismatch metric is set", func() bool {
				return n.metric("deucalion_cluster_digest_mismatch") == 1
			})
			n.eventually("only the changed node is marked as differing", func() bool {
				s := leader.statusOf(n.ID())
				return s != nil && s.Result == consistency.Mismatch && s.Differing == (n == bad)
			})
		}
		bad.eventually("the changed node logs the mismatch", func() bool { return bytes.Contains([]byte(log.String()), []byte("differ")) })
	})
}

func (n *testNode) writeAtHour(hour int64) {
	n.t.Helper()
	b := n.fsm.NewBatch()
	defer b.Release()
	b.Series(labels.FromStrings("__name__", "later"))
	b.Add(storage.Sample{T: hour * time.Hour.Milliseconds(), V: 1})
	_, err := b.Commit(n.t.Context(), n.Requests)
	require.NoError(n.t, err)
}

func restartFromSnapshots(nodes ...*testNode) {
	for _, n := range nodes {
		require.NoError(n.t, n.Snapshot(n.t.Context()))
	}
	for _, n := range nodes {
		n.cfg.ListenAddress = n.ListenAddress()
		n.stop()
	}
	for _, n := range nodes {
		n.start()
	}
	for _, n := range nodes {
		n.waitReady()
	}
}

func TestScheduledDigestHashesOnlyChanges(t *testing.T) {
	simulate(t, func(t *sim) {
		t.digests = 200 * time.Millisecond
		nodes := startCluster(t, nil)
		n := nodes[0]
		hashed := func() int {
			for range 3 {
				index, _ := n.fsm.Applied()
				n.eventually("another check passes", func() bool {
					s := n.statusOf(n.ID())
					return s != nil && s.Index > index && s.Result == consistency.Equal
				})
			}
			require.Zero(t, n.metric("deucalion_cluster_digest_backlog_seconds"))
			return int(n.metric("deucalion_fsm_digest_samples_total"))
		}
		remove := func(i string) {
			selectors := [][]*labels.Matcher{{labels.MustNewMatcher(labels.MatchEqual, "i", i)}}
			_, err := n.Requests.Propose(t.Context(), entry.EncodeDelete(entry.Delete{Selectors: selectors, Mint: math.MinInt64, Maxt: math.MaxInt64}))
			require.NoError(t, err)
		}
		n.writeMany(0, 40)
		require.Zero(t, hashed())
		require.Empty(t, n.fsm.Storage().BlockMetas(), "a check of the tables needs no flush")
		n.writeAtHour(4)
		require.Equal(t, 40, hashed())
		n.writeAtHour(8)
		require.Equal(t, 41, hashed())
		remove("17")
		require.Equal(t, 41+39, hashed(), "only the partition of the deleted series is checked again")

		restartFromSnapshots(nodes...)
		require.Zero(t, hashed())
		require.EqualValues(t, 41, n.digestOfAll(everything).Nodes[0].Result.Ranges[0].Samples, "a manual check reads everything")

		before := hashed()
		n.mustImport(blockOf(t, 40, 45))
		require.Equal(t, before+44, hashed(), "only the partition of the import is checked again")

		nodes[2].stop()
		n.writeAtHour(12)
		n.eventually("the sample is applied", func() bool { return n.fsm.MaxTime() == 12*time.Hour.Milliseconds() })
		n.eventually("the checks count as unfinished", func() bool { return n.metric("deucalion_cluster_digest_unfinished_checks") >= 3 })
		require.NotZero(t, n.metric("deucalion_cluster_digest_backlog_seconds"))
		nodes[2].start()
		hashed()
		require.LessOrEqual(t, n.metric("deucalion_cluster_digest_unfinished_checks"), 1.0)
	})
}
