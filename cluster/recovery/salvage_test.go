// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/tombstones"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	savedMemtable = "blocks/*/memtable"
	state         = "state"
	labelFile     = "labels/*[0-9]"
	labelCopies   = "labels/*"
	series        = 600 // A memtable file has three sections.
	oldRule       = "stored-rules/a\x00old"
	newRule       = "stored-rules/a\x00new"

	pushedConfig = "config/version/0000000000000001"
)

func remove([]byte) []byte     { return nil }
func empty(b []byte) []byte    { return b[:0] }
func zero(b []byte) []byte     { clear(b); return b }
func flip(b []byte) []byte     { b[len(b)/2] ^= 4; return b }
func truncate(b []byte) []byte { return b[:len(b)/2] }
func zeroTail(b []byte) []byte { clear(b[len(b)/2:]); return b }
func cutEnd(b []byte) []byte   { return b[:len(b)-5] }

// history builds a directory with one sample per series at these times:
//
//	1, 2  in a block
//	3     in the memtable files of both snapshots
//	4     also in the log, which starts at the returned index
//	5     after the first snapshot
//	6     after the second snapshot
func history(t *testing.T) (b *builder, first uint64) {
	b = newBuilder(t)
	b.put(oldRule, "{}")
	b.put(pushedConfig, "{}")
	b.put(kv.HistoryKept.Name(), "0")
	b.write(1, 0, series)
	b.write(2, 0, series)
	b.fsm.Storage().Freeze()
	b.delete("0", 2)
	b.write(3, 0, series)
	first = b.next()
	b.write(4, 0, series)
	b.put(newRule, "{}")
	b.put("history/review", "{}")
	b.snapshot()
	b.delete("1", 2)
	b.write(5, 0, series)
	b.snapshot()
	b.delete("2", 2)
	b.write(6, 0, series)
	return b, first
}

func span(from, to int64) tombstones.Intervals { return tombstones.Intervals{{Mint: from, Maxt: to}} }

func TestSalvage(t *testing.T) {
	type changes = map[string]func([]byte) []byte
	unusable := changes{"missing": remove, "empty": empty, "zeros": zero, "flipped": flip}
	missing := changes{"missing": remove}
	both := func(files ...string) [2][]string { return [2][]string{files, files} }
	for _, c := range []struct {
		name      string
		files     [2][]string
		changes   changes
		wholeLog  bool
		missing   int
		lost      tombstones.Intervals
		stateLost bool
	}{
		{name: "memtables", files: both(savedMemtable), changes: unusable, missing: series, lost: span(3, 4)},
		{
			name: "memtables", files: both(savedMemtable), changes: changes{"truncated": truncate, "zero tail": zeroTail},
			missing: series - 256, lost: span(3, 4),
		},
		{name: "states", files: both(state), changes: unusable, missing: series, lost: span(6, 6), stateLost: true},
		{name: "states", files: both(state), changes: changes{"truncated": truncate}, missing: series, lost: span(6, 6), stateLost: true},
		{name: "states", files: both(state), changes: changes{"truncated after the series": cutEnd}, stateLost: true},
		{name: "one copy of the labels", files: both(labelFile), changes: unusable},
		{name: "one copy of the labels and the manifests", files: both(labelFile, "manifest.json"), changes: missing, lost: span(allTime.Mint, allTime.Maxt)},
		{name: "labels", files: both(labelCopies), changes: missing, missing: 4 * series, lost: span(3, 6), stateLost: true},
		{name: "labels", files: both(labelCopies), changes: changes{"flipped": flip}, missing: 4 * 64, lost: span(3, 6), stateLost: true},
		{name: "labels with the whole log", files: both(labelCopies), changes: missing, wholeLog: true},
		{name: "both", files: both(savedMemtable, state), changes: missing, missing: 4 * series, lost: span(3, 6), stateLost: true},
		{name: "both with the whole log", files: both(savedMemtable, state), changes: missing, wholeLog: true},
		{name: "old memtable and new state", files: [2][]string{{savedMemtable}, {state}}, changes: missing},
		{name: "old state and new memtable", files: [2][]string{{state}, {savedMemtable}}, changes: missing},
		{name: "only the new state left", files: [2][]string{{savedMemtable, state}, {savedMemtable}}, changes: missing, missing: series, lost: span(3, 4)},
		{name: "manifests", files: both("manifest.json", "../meta.json"), changes: missing, lost: span(allTime.Mint, allTime.Maxt)},
		{name: "block meta", files: both("blocks/*/meta.json"), changes: missing},
		{name: "chunk", files: both("blocks/*/chunks/*"), changes: changes{"flipped": flip}, missing: 2, lost: span(1, 2)},
		{name: "index", files: both("blocks/*/index"), changes: changes{"truncated": truncate}, missing: 2 * (series - 3), lost: span(1, 2)},
		{name: "tombstones", files: both("blocks/*/tombstones"), changes: missing, lost: span(1, 2)},
		{name: "old memtable and new tombstones", files: [2][]string{{savedMemtable}, {"blocks/*/tombstones"}}, changes: missing},
	} {
		for how, change := range c.changes {
			kinds := []string{raftlog.WAL}
			if how == "missing" {
				kinds = append(kinds, raftlog.BoltDB)
			}
			for _, kind := range kinds {
				t.Run(fmt.Sprint(c.name, "/", how, "/", kind), func(t *testing.T) {
					b, first := history(t)
					if c.wholeLog {
						first = 1
					}
					want := b.finish(kind, first)
					for i, patterns := range c.files {
						for _, pattern := range patterns {
							b.damage(i, pattern, change)
						}
					}
					d, f := salvage(t, b.dir)
					require.Equal(t, c.missing, requireAccounted(t, want, d, f), d.Corrupt)
					require.Equal(t, c.lost, d.lost)
					require.NotEmpty(t, d.Corrupt)
					requireState(t, d, f, c.stateLost)
				})
			}
		}
	}
}

func requireState(t *testing.T, d *DataDir, f *fsm.FSM, lost bool) {
	require.Equal(t, lost, strings.Contains(fmt.Sprint(d.Problems), "stored rule groups"), d.Problems)
	require.Equal(t, !lost, gossip.Replaces(f.Settings().ClusterID, "old"))
	require.EqualValues(t, entry.Level, f.Settings().MinVersion)
	require.NotNil(t, f.Value(newRule))
	if lost {
		require.Empty(t, f.Values(fsm.HistoryPrefix), "a partial catalog could destroy blocks")
		return
	}
	require.NotNil(t, f.Value(oldRule))
	require.NotNil(t, f.Value(pushedConfig))
	kept := int64(0)
	for _, r := range d.lost {
		kept = r.Maxt + 1
	}
	if kept > allTime.Maxt {
		require.NotEqual(t, "0", string(f.Value(kv.HistoryKept.Name())), "the bucket must serve everything up to now")
		return
	}
	require.Equal(t, fmt.Sprint(kept), string(f.Value(kv.HistoryKept.Name())), "the bucket must serve the lost range")
}

// Without a log between the snapshots, the newer state file still lists the deletes.
func TestOlderSamplesWithoutLog(t *testing.T) {
	for _, stateLost := range []bool{false, true} {
		b, _ := history(t)
		want := b.finish(raftlog.WAL, b.next()-2)
		b.damage(1, "blocks/*/tombstones", remove)
		if stateLost {
			b.damage(1, state, remove)
			want[point{"1", 1}], want[point{"1", 2}] = 1001, 2001
		}
		d, f := salvage(t, b.dir)
		require.Zero(t, requireAccounted(t, want, d, f))
		require.Equal(t, stateLost, strings.Contains(fmt.Sprint(d.Problems), "repeat those deletes"))
		require.NotNil(t, f.Value(oldRule))
	}
}

// The retry of a forgotten series' sample takes no series ID, unless the stored sample is lost.
func TestLostSampleDoesNotShiftSeriesIDs(t *testing.T) {
	b := newBuilder(t)
	b.write(1, 0, 1)
	b.write(5, 1, 2)
	b.apply(entry.EncodeForget(entry.Forget{Before: 3}))
	b.snapshot()
	first := b.next()
	retry := entry.Append{Series: []record.RefSeries{{Labels: seriesLabels(0)}}}
	retry.Fresh.Add(0, storage.Sample{T: 1, V: 1000})
	b.apply(retry.Encode())
	require.EqualValues(t, 1, b.fsm.SeriesCount())
	b.write(6, 1, 3)
	b.write(7, 1, 3)
	want := b.finish(raftlog.WAL, first)
	b.damage(0, "blocks/*/index", remove)
	d, f := salvage(t, b.dir)
	require.Equal(t, 2, requireAccounted(t, want, d, f))
}

func TestFirstWriteWinsAfterStateLoss(t *testing.T) {
	b, first := history(t)
	b.finish(raftlog.WAL, first)
	b.damage(0, state, remove)
	b.damage(1, state, remove)
	_, f := salvage(t, b.dir)
	e := entry.Append{Series: []record.RefSeries{{Labels: seriesLabels(9)}}}
	e.Fresh.Add(0, storage.Sample{T: 5, V: -1})
	require.Equal(t, []fsm.Rejection{{Reason: fsm.Duplicate}}, f.Apply(100, 3, e.Encode()).Refused)
}

func TestNewerPrefersTheSmallerLoss(t *testing.T) {
	intact, first := history(t)
	intact.finish(raftlog.WAL, first)
	corrupt, _ := history(t)
	corrupt.apply(entry.EncodeNoop())
	corrupt.finish(raftlog.WAL, first)
	corrupt.damage(0, savedMemtable, remove)
	corrupt.damage(1, savedMemtable, remove)
	behind := newBuilder(t)
	behind.write(1, 0, series)
	behind.finish(raftlog.WAL, 1)
	ranked := []*DataDir{replayed(t, intact.dir), replayed(t, corrupt.dir), replayed(t, behind.dir)}
	for i, a := range ranked {
		for k, b := range ranked {
			require.Equal(t, i < k, a.Newer(b), "%d and %d", i, k)
		}
	}
}

// Each step of the commit is a durable rename, so a crash leaves a prefix of them. The test undoes
// the later ones.
func TestInterruptedRecovery(t *testing.T) {
	for moved, all := -1, 0; moved <= all; moved++ {
		b, first := history(t)
		want := b.finish(raftlog.WAL, first)
		b.damage(0, savedMemtable, remove)
		b.damage(1, savedMemtable, remove)
		d := replayed(t, b.dir)
		old, err := d.oldState()
		require.NoError(t, err)
		all = len(old)
		scratch := d.scratch
		backup, err := d.Recover(t.Context())
		require.NoError(t, err)
		require.NoError(t, d.Close())
		if moved < 0 { // Before the commit point.
			found, err := snapshotstore.Find(b.dir)
			require.NoError(t, err)
			require.NoError(t, os.Rename(filepath.Dir(found[0].Dir), scratch))
		}
		for _, name := range raftlog.Files(d.raftDir(), d.kind, false) {
			require.NoError(t, os.RemoveAll(name))
		}
		for _, name := range old[max(moved, 0):] {
			require.NoError(t, os.Rename(filepath.Join(backup, strings.TrimPrefix(name, b.dir)), name))
		}
		again := replayed(t, b.dir)
		_, err = again.Recover(t.Context())
		require.NoError(t, err)
		require.NoError(t, again.Close())
		require.Equal(t, series, requireAccounted(t, want, d, restored(t, b.dir)), "after %d moves", moved)
	}
}

func TestCorruptVoteAndDivergenceMarkerCostNothing(t *testing.T) {
	b, first := history(t)
	want := b.finish(raftlog.WAL, first)
	b.damage(0, "../../../raft/stable.db", zero)
	require.NoError(t, snapshotstore.DropAfter(b.dir, 1))
	d, f := salvage(t, b.dir)
	require.Zero(t, requireAccounted(t, want, d, f))
	require.Empty(t, d.Problems)
}
