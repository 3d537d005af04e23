// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package recovery

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Each archive is from a three-node cluster of 0.4.0, which received 900 writes to three series and
// flushed the first 500. The nodes were killed, lost the contents of their memtable files, and were
// started four times. They quarantined both snapshots, the log, and the empty log that replaced it.
func TestDirectoryLeftByRelease(t *testing.T) {
	at := func(write int) int64 { return int64(1_700_000_000+write) * 1000 }
	want := map[point]float64{}
	for write := 1; write <= 900; write++ {
		for i := range 3 {
			want[point{fmt.Sprint(i), at(write)}] = float64(10*write + i)
		}
	}
	for _, kind := range []string{raftlog.WAL, raftlog.BoltDB} {
		t.Run(kind, func(t *testing.T) {
			dir := t.TempDir()
			out, err := exec.Command("tar", "-C", dir, "-xzf", "testdata/v0.4-"+kind+".tar.gz").CombinedOutput()
			require.NoError(t, err, "%s", out)
			marker, err := rejoin.Open(filepath.Join(dir, "raft"), false, discard)
			require.NoError(t, err)
			require.True(t, marker.Active())
			require.NotContains(t, marker.Reason(), "empty the data directory")

			onlyInMemtable := (firstLoggedTime(t, dir) - at(501)) / 1000
			d, f := salvage(t, dir)
			require.EqualValues(t, 3*onlyInMemtable, requireAccounted(t, want, d, f))
			require.Len(t, d.Problems, 1)
			require.Contains(t, d.Problems[0], "samples from 2023-11-14T22:21:41.000Z to ")
		})
	}
}

// firstLoggedTime returns the timestamp of the samples in the first entry of the log.
func firstLoggedTime(t *testing.T, dir string) int64 {
	d, err := Open(dir, discard)
	require.NoError(t, err)
	defer d.Close()
	var first raft.Log
	require.NoError(t, d.log.stores.Read(d.log.first, &first))
	_, payload, err := entry.Open(first.Data)
	require.NoError(t, err)
	var e entry.Append
	require.NoError(t, e.Decode(payload))
	_, newest := e.Known.TimeRange()
	return newest
}
