// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pairs_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/testkit/testseed"
	"github.com/deucaliondb/deucalion/test/harness"
	"github.com/deucaliondb/deucalion/test/local"
)

// start starts three nodes that deduplicate by the label "replica".
func start(t *testing.T, config string) *local.Cluster {
	t.Helper()
	file := filepath.Join(t.TempDir(), "deucalion.yml")
	require.NoError(t, os.WriteFile(file, []byte("storage: {tsdb: {out_of_order_time_window: 10m}}\n"+config), 0o644))
	return harness.New(t, "--config.file="+file, "--web.remote-write-receiver.replica-label=replica")
}

func length(t *testing.T) time.Duration {
	t.Helper()
	text := os.Getenv("DEUCALION_PAIRS_TIME")
	if text == "" {
		return 25 * time.Second
	}
	d, err := time.ParseDuration(text)
	require.NoError(t, err, "DEUCALION_PAIRS_TIME")
	return d
}

func TestPair(t *testing.T) { testseed.Run(t, "DEUCALION_PAIRS_SEED", pairUnderFaults) }

func pairUnderFaults(t *testing.T, seed uint64) {
	bin := harness.BuildStock(t)
	for i, protocol := range []string{"1.0", "2.0"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel() // The subtests mostly sleep.
			c, f := start(t, ""), startFarm(t)
			reference := f.startSender(t, bin, "undisturbed", nil, "")
			a := f.startSender(t, bin, "a", startLink(t, "a", c.Nodes, 0), protocol)
			b := f.startSender(t, bin, "b", startLink(t, "b", c.Nodes, 1), protocol)
			time.Sleep(5 * interval)

			from, end := time.Now(), time.Now().Add(length(t))
			failed := make(chan error, 1)
			go func() { failed <- failNodes(t, rand.New(rand.NewPCG(seed, uint64(i))), end, c) }()
			n := f.failSenders(t, rand.New(rand.NewPCG(seed, uint64(10+i))), end, a, b)
			require.NoError(t, <-failed)
			time.Sleep(3 * interval)
			to := time.Now()
			time.Sleep(3 * interval) // Let standby samples be stored and the queues drain.
			logf(t, "stopping the senders")
			a.finish(t)
			b.finish(t)
			logf(t, "all samples delivered")

			harness.Same(t, c)
			arrived := arrivals(t, a.link, b.link)
			data := harness.ReadAll(t, c.Nodes[0])
			found := f.check(t, data, arrived)
			logf(t, "%d sender faults, %d series, %d samples stored, %d findings", n, len(data), data.Len(), len(found))
			require.Empty(t, found[:min(len(found), 5)])
			require.Empty(t, a.link.rejected)
			require.Empty(t, b.link.rejected)
			for key := range data {
				require.NotContains(t, key, "replica=")
			}
			t.Logf("%d scrapes are only partly stored", partialScrapes(data))

			window := seconds(to.Sub(from))
			for _, q := range []struct {
				expr  string
				delta float64
			}{
				{"resets(pair_ms_total#)", 0},
				{"resets(pair_native#)", 0},
				{"count_over_time(pair_ms_total#)", 2 + float64(n)/2},
				{"count_over_time(pair_native#)", 2 + float64(n)/2},
				{"increase(pair_ms_total#)", 2 * float64(interval.Milliseconds())},
				{"histogram_count(increase(pair_native#))", 2 * float64(interval.Milliseconds())},
				{"histogram_quantile(0.5, increase(pair_classic_bucket#))", 0.1},
				{"avg_over_time(up#)", 0.1},
			} {
				expr := strings.ReplaceAll(q.expr, "#", window)
				want := query(t, reference.Server, expr, to)
				require.Len(t, want, targets, expr)
				for _, node := range c.Nodes {
					got := query(t, node, expr, to)
					require.InDeltaMapValues(t, want, got, q.delta, "%s on %s", expr, node.Name)
				}
			}
		})
	}
}
