// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/ledger"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

func sampleReport() *Report {
	r := newReport(Options{Seed: 7})
	at := func(s int64) time.Time { return time.Unix(1000+s, 0) }
	r.Rounds = []Round{
		{Fault: "kill -9", Begin: at(0), End: at(5), Sent: 10, Acked: 10, Writes: time.Second},
		{Fault: "disk full", Begin: at(6), End: at(9), Sent: 20, Acked: 19, Writes: 2 * time.Second},
		{Fault: "kill -9", Begin: at(10), End: at(15), Sent: 30, Acked: 30, Writes: 3 * time.Second, Failed: 4, Why: "503"},
	}
	r.Rounds[0].Effects = Effects{Elections: 1, Islands: 2, DeposedReads: 3}
	r.Offered, r.Sent, r.Acked = 100, 60, 59
	return r
}

func TestReportSummary(t *testing.T) {
	r := sampleReport()
	r.summarize(0.5)
	require.True(t, r.Passed())
	require.Len(t, r.Kinds, 2)
	require.Equal(t, Row{Fault: "kill -9", Rounds: 2, Sent: 40, Acked: 40, Median: 3 * time.Second, Writes: 3 * time.Second, Failed: 4}, r.Kinds[0])
	require.Contains(t, r.Markdown(), "| disk full | 1 | 20 | 19 | 0 | 0 | 2.0 s |")
	require.Contains(t, r.Markdown(), "| kill -9 | 2 | 40 | 40 | 0 | 0 | 3.0 s | 3.0 s | 0.0 s | 0.0 s | 4 |")
	require.Contains(t, r.Rounds[2].String(), "4 reads through the balancer failed, the last with 503")

	dir := t.TempDir()
	require.NoError(t, r.Write(dir, "x"))
	text, err := os.ReadFile(filepath.Join(dir, "x.json"))
	require.NoError(t, err)
	var back Report
	require.NoError(t, json.Unmarshal(text, &back))
	require.Equal(t, r.Kinds, back.Kinds)
}

func TestReportFailsBelowThroughputFloor(t *testing.T) {
	r := sampleReport()
	r.summarize(0.6)
	require.False(t, r.Passed())
	require.Contains(t, r.Markdown(), "throughput: 59 %")
}

// A lost sample is attributed to the fault during which it was sent. Each node is counted
// separately.
func TestReportBlamesTheFault(t *testing.T) {
	r := sampleReport()
	lost := ledger.Findings{{Lost: true, T: 1_007_000, Text: "lost"}, {T: 1_012_000, Text: "ghost"}}
	r.blame(&Node{Server: &local.Server{Name: "n1"}}, lost)
	r.blame(&Node{Server: &local.Server{Name: "n2"}}, lost[:1])
	r.summarize(0)
	require.False(t, r.Passed())
	require.Equal(t, 1, r.Lost)
	require.Equal(t, 1, r.Ghosts)
	require.Equal(t, []int{0, 2, 0}, []int{r.Rounds[0].Lost, r.Rounds[1].Lost, r.Rounds[2].Lost})
	require.Equal(t, 1, r.Rounds[2].Ghosts)
}

func TestReportRequiresPartitionEffects(t *testing.T) {
	for finding, effects := range map[string]Effects{
		"an election":                   {Islands: 1, DeposedReads: 1},
		"island mode":                   {Elections: 1, DeposedReads: 1},
		"a deposed, partitioned leader": {Elections: 1, Islands: 1},
	} {
		r := sampleReport()
		r.Rounds[0].Effects = effects
		r.summarize(0)
		require.False(t, r.Passed(), finding)
		require.Len(t, r.Findings, 1)
		require.Contains(t, r.Findings[0], finding)
	}

	r := sampleReport()
	r.Rounds[2].Effects = Effects{Elections: 3, Islands: 3, DeposedReads: 3}
	r.summarize(0)
	require.True(t, r.Passed())
	require.Contains(t, r.Markdown(), "Partitions: 4 elections, 5 islands, 6 linearizable reads from a deposed leader.")
}
