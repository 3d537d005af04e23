// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
)

func TestScanCountsEachFileOnce(t *testing.T) {
	const size = 64 << 10
	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, os.Symlink(t.TempDir(), dir))
	live, expired, pinned := ulid.ULID{0, 1}, ulid.ULID{0, 2}, ulid.ULID{0, 3}
	index := func(parent string, id ulid.ULID) string { return filepath.Join(parent, id.String(), "index") }
	content := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	for _, links := range [][]string{
		{index("live", live), index("", live), index("snapshots/a", live), index("snapshots-raft/1-9-9", live)},
		{index("", expired), index("snapshots-raft/1-9-9", expired)},
		{index("snapshots-raft/1-9-9", pinned), index("imports/a", pinned)},
		{"wal/0"},
		{"raft/wal/0"},
		{"raft/stable.db.damaged-1"},
		{"snapshots-raft/1-1-1.damaged/a", "snapshots-raft/1-2-2.damaged/a"},
		{"before-recovery-1/a"},
		{"snapshots/b/a"},
		{"objstore-cache/pages"},
		{"unknown/a"},
	} {
		file := filepath.Join(t.TempDir(), "file")
		require.NoError(t, os.WriteFile(file, content, 0o644))
		for _, link := range links {
			require.NoError(t, durable.Link(file, filepath.Join(dir, link)))
		}
	}
	samples := Samples{Blocks: []tsdb.BlockMeta{{ULID: live, MaxTime: 100}}, HiddenBefore: 25, UploadedBefore: 50}
	list, err := scanUsage(dir, 100*size, samples)
	require.NoError(t, err)
	require.Equal(t, map[UsageKind]int64{
		Blocks: size / 4, Hidden: size / 4, AwaitingUpload: size / 2, Prometheus: 2 * size, RaftSnapshots: size, RaftLog: size,
		Quarantined: 2 * size, BeforeRecovery: size, UserSnapshots: size, Cache: size, Other: 90 * size,
	}, list.Bytes)
	require.True(t, list.Held[expired])
	require.False(t, list.Held[pinned] || list.Held[live])
	require.Equal(t, "old Prometheus files and user snapshots", list.LinkedBy(samples.Blocks, 100))
	require.Empty(t, list.LinkedBy(samples.Blocks, 99))
	require.Equal(t, []string{"raft/stable.db.damaged-1", "snapshots-raft/1-1-1.damaged", "snapshots-raft/1-2-2.damaged"}, list.Quarantined)
	require.Regexp(t, `^other programs 5.6 MiB, old Prometheus files 128 KiB, `, list.String())

	samples.Cutoff = samples.HiddenBefore
	list, err = scanUsage(dir, 0, samples)
	require.NoError(t, err)
	require.Zero(t, list.Bytes[Hidden], "no cleanup can free the samples below the cutoff")

	samples.HiddenBefore, samples.UploadedBefore = math.MinInt64, math.MaxInt64
	list, err = scanUsage(dir, 0, samples)
	require.NoError(t, err)
	require.EqualValues(t, size, list.Bytes[Blocks])
	require.Zero(t, list.Bytes[Other])
}
