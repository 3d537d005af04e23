// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/blocks"
	"github.com/deucaliondb/deucalion/test/testkit/hatest"
)

var (
	pairRange   = hatest.Range{To: 3 * hatest.Hour}
	pairQueried = hatest.Range{From: 15 * hatest.Minute, To: pairRange.To - hatest.Minute}
)

// recordPair returns two replicas with different gaps, and one without any.
func recordPair() (a, b, healthy hatest.Data) {
	const minute = hatest.Minute
	a = hatest.Replica{
		Range: pairRange, Seed: 1, Latency: 200, Own: 9e6,
		Down: []hatest.Range{{From: 20 * minute, To: 21 * minute}, {From: 60 * minute, To: 135 * minute}},
	}.Record()
	b = hatest.Replica{
		Range: pairRange, Seed: 2, Offset: 40, Latency: 200, Own: 2e6, Down: []hatest.Range{{From: 150 * minute, To: 160 * minute}},
	}.Record()
	return a, b, hatest.Replica{Range: pairRange, Seed: 3, Offset: 7000}.Record()
}

// writeReplica writes d into dir as blocks of the given length. If replica is not empty, they look
// like those of a Thanos sidecar. The blocks of several replicas alternate in the order of names.
func writeReplica(t testing.TB, dir string, d hatest.Data, length int64, replica string) string {
	t.Helper()
	for from := pairRange.From; from < pairRange.To; from += length {
		block := filepath.Join(dir, fmt.Sprintf("%09d%s", from, replica))
		m, err := blocks.Write(t.Context(), block, tsdb.BlockMeta{ULID: ulid.Make(), MinTime: from, MaxTime: from + length}, d.Between(from, from+length-1).Set)
		require.NoError(t, err)
		if meta := filepath.Join(block, "meta.json"); replica != "" && m.Stats.NumSamples > 0 {
			text, err := os.ReadFile(meta)
			require.NoError(t, err)
			text = bytes.Replace(text, []byte("{"), fmt.Appendf(nil, `{"thanos": {"labels": {"replica": %q}},`, replica), 1)
			require.NoError(t, os.WriteFile(meta, text, 0o600))
		}
	}
	return dir
}

func (n *testNode) importReplica(d hatest.Data, length int64, dedup imports.Dedup) *imports.Report {
	n.t.Helper()
	r, err := n.Import(n.t.Context(), imports.Options{Dedup: dedup}, packDir(n.t, writeReplica(n.t, n.t.TempDir(), d, length, "")))
	require.NoError(n.t, err)
	return r
}

func (n *testNode) allSamples() []string {
	n.t.Helper()
	return hatest.Read(n.t, n.fsm.ExactQueryable(), pairRange.From, pairRange.To).Lines()
}

func startSingleNode(t *sim) *testNode {
	n := startNode(t, cluster.Config{NodeID: "n0", BootstrapExpect: 1})
	n.waitReady()
	return n
}

// The two servers of a pair are imported at the same time, through different nodes.
func TestImportPairConcurrently(t *testing.T) {
	a, b, healthy := recordPair()
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		archives := []*bytes.Buffer{
			packDir(t, writeReplica(t, t.TempDir(), a, hatest.Hour, "")), packDir(t, writeReplica(t, t.TempDir(), b, 2*hatest.Hour, "")),
		}
		errs := make([]error, len(archives))
		var wg sync.WaitGroup
		for i, archive := range archives {
			wg.Go(func() { _, errs[i] = nodes[i].Import(t.Context(), imports.Options{}, archive) })
		}
		wg.Wait()
		require.Equal(t, []error{nil, nil}, errs)
		hatest.RequireSameResults(t, healthy, nodes[2].fsm, pairQueried, hatest.Queries)
		report, err := nodes[0].Digest(t.Context(), []entry.TimeRange{{Mint: math.MinInt64, Maxt: math.MaxInt64}})
		require.NoError(t, err)
		require.Equal(t, consistency.Equal, report.Result)
	})
}

func TestImportSecondReplica(t *testing.T) {
	a, b, healthy := recordPair()
	simulate(t, func(t *sim) {
		n := startSingleNode(t)
		require.Zero(t, n.importReplica(a, 2*hatest.Hour, imports.DedupAuto).Deduplicated)
		require.Equal(t, a.Lines(), n.allSamples())

		r := n.importReplica(b, hatest.Hour, imports.DedupAuto)
		hatest.RequireSameResults(t, healthy, n.fsm, pairQueried, hatest.Queries)
		merged := n.allSamples()
		require.Empty(t, without(a.Lines(), merged), "existing samples must stay")
		require.EqualValues(t, len(without(b.Lines(), merged)), r.Deduplicated)
		require.Len(t, r.Warnings, 1)
		require.Contains(t, r.Warnings[0], "second HA replica")
		require.Contains(t, r.Warnings[0], "This is expected if the cluster or another server has scraped the same targets")

		require.Equal(t, r.Deduplicated, n.importReplica(b, hatest.Hour, imports.DedupAuto).Deduplicated)
		require.Equal(t, merged, n.allSamples(), "a repeated import must add nothing")

		require.Zero(t, n.importReplica(b, hatest.Hour, imports.DedupNever).Deduplicated)
		require.Empty(t, without(b.Lines(), n.allSamples()), "the decision must be reversible")
	})
}

// recordGauges is like recordPair, with samples that do not prove that there were two servers.
func recordGauges() (a, b, healthy hatest.Data) {
	a, b, healthy = recordPair()
	gauge := labels.MustNewMatcher(labels.MatchEqual, "__name__", "temperature")
	return a.Matching(gauge), b.Matching(gauge), healthy
}

var gaugeQueries = []hatest.Query{{Expr: "count_over_time(temperature[10m])", Tolerance: 1}}

// Without proof, interleaved samples are new data unless the user or a label says otherwise.
func TestImportWithoutProof(t *testing.T) {
	a, b, healthy := recordGauges()
	simulate(t, func(t *sim) {
		n := startSingleNode(t)
		n.importReplica(a, hatest.Hour, imports.DedupAuto)
		require.Positive(t, n.importReplica(b, hatest.Hour, imports.DedupAlways).Deduplicated)
		hatest.RequireSameResults(t, healthy, n.fsm, pairQueried, gaugeQueries)

		r := n.importReplica(b, hatest.Hour, imports.DedupAuto)
		require.Zero(t, r.Deduplicated)
		require.Len(t, n.allSamples(), len(a.Lines())+len(b.Lines()))
		require.Len(t, r.Warnings, 1)
		require.Contains(t, r.Warnings[0], "dedup=always")
	})
}

// The proof may have been in an earlier batch.
func TestBatchContinuesASecondReplica(t *testing.T) {
	a, b, healthy := recordGauges()
	simulate(t, func(t *sim) {
		n := startSingleNode(t)
		n.importReplica(a, hatest.Hour, imports.DedupAuto)
		options := imports.Options{Batch: &imports.Batch{SecondReplica: true}}
		_, err := n.Import(t.Context(), options, packDir(t, writeReplica(t, t.TempDir(), b, hatest.Hour, "")))
		require.NoError(t, err)
		hatest.RequireSameResults(t, healthy, n.fsm, pairQueried, gaugeQueries)
	})
}

func TestImportSidecarBlocks(t *testing.T) {
	a, b, healthy := recordGauges()
	simulate(t, func(t *sim) {
		n := startSingleNode(t)
		n.mustImport(packDir(t, writeReplica(t, writeReplica(t, t.TempDir(), a, 2*hatest.Hour, "a"), b, hatest.Hour, "b")))
		hatest.RequireSameResults(t, healthy, n.fsm, pairQueried, gaugeQueries)
		require.Empty(t, without(a.Lines(), n.allSamples()), "replica a takes precedence at all times")
	})
}

// without returns the elements of all that are not in some.
func without(all, some []string) []string {
	some = slices.Sorted(slices.Values(some))
	return slices.DeleteFunc(all, func(s string) bool {
		_, found := slices.BinarySearch(some, s)
		return found
	})
}
