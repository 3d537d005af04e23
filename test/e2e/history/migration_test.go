// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package history_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/buckettest"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// Prometheus is killed during writes, and Deucalion is started on its data directory. Every sample
// that Prometheus acknowledged must be migrated.
func TestMigrationAfterPrometheusCrash(t *testing.T) {
	debian := harness.Installed(t, "prometheus")
	for name, bin := range map[string]string{"Debian's": debian, "the same release": harness.BuildStock(t)} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			old := harness.Stock(t, local.StockOptions{
				Bin: bin, Dir: dir, Data: filepath.Join(dir, "n1"), Flags: []string{"--web.enable-remote-write-receiver"},
			})
			now := time.Now().Truncate(time.Minute)
			writeSamples(t, []*local.Server{old.Server}, now.Add(-9*time.Hour), now)
			want := harness.ReadAll(t, old.Server)
			acked := 0
			killed := time.AfterFunc(2*time.Second, func() { _ = old.Kill() })
			defer killed.Stop()
			for ; ; acked++ {
				one := prompb.TimeSeries{
					Labels:  client.Labels("__name__", "live"),
					Samples: []prompb.Sample{{Timestamp: now.UnixMilli() + int64(acked), Value: 1}},
				}
				if old.Client().Write(t.Context(), []prompb.TimeSeries{one}) != nil {
					break
				}
			}
			require.Greater(t, acked, 10)

			c := harness.Prepare(t, local.ClusterOptions{Dir: dir, Nodes: 1})
			harness.Start(t, c)
			harness.Await(t, time.Minute, "all samples of Prometheus to be migrated", func(ctx context.Context) error {
				have, err := c.Nodes[0].Client().ReadAll(ctx)
				live := have[`{__name__="live"}`]
				delete(have, `{__name__="live"}`)
				if diff := client.Diff(want, have, 5); err == nil && (len(diff) > 0 || len(live) < acked) {
					err = fmt.Errorf("%d of %d acknowledged samples, %s", len(live), acked, strings.Join(diff, "\n"))
				}
				return err
			})
		})
	}
}

// The two replicas of an HA pair and a new machine form a cluster. All three nodes must have the
// series of both replicas, and a series that both scraped only once.
func TestMigrationOfHAPair(t *testing.T) {
	for _, kill := range []bool{false, true} {
		t.Run(fmt.Sprint("kill=", kill), func(t *testing.T) {
			c := harness.Prepare(t, local.ClusterOptions{})
			first, second := client.Data{}, client.Data{}
			buckettest.WritePrometheusDir(t, c.Nodes[0].Dir, 3, "first", first)
			buckettest.WritePrometheusDir(t, c.Nodes[1].Dir, 23, "second", second)
			harness.Start(t, c)
			if kill {
				harness.Await(t, time.Minute, "the migration to start", func(ctx context.Context) error {
					metrics, err := c.Nodes[0].Client().Metrics(ctx)
					if err == nil && metrics.Sum("deucalion_fsm_samples_imported_total") == 0 {
						err = fmt.Errorf("no samples have been imported")
					}
					return err
				})
				require.NoError(t, c.Nodes[1].Kill())
				harness.Start(t, c)
			}
			for _, n := range c.Nodes[:2] {
				harness.Await(t, time.Minute, "the migration to complete", func(context.Context) error {
					log, err := os.ReadFile(n.Log)
					if err == nil && !bytes.Contains(log, []byte("Migration from Prometheus is complete")) {
						err = fmt.Errorf("%s is still migrating", n.Name)
					}
					return err
				})
			}
			const both = `{__name__="both"}`
			for _, n := range c.Nodes {
				have := harness.ReadAll(t, n)
				require.Equal(t, first[`{__name__="first"}`], have[`{__name__="first"}`])
				require.Equal(t, second[`{__name__="second"}`], have[`{__name__="second"}`])
				// The pair's directories may end in different minutes.
				require.InDelta(t, len(first[both]), len(have[both]), 2)
				require.Subset(t, slices.Concat(first[both], second[both]), have[both])
				switches := 0
				for i := 1; i < len(have[both]); i++ {
					if have[both][i].T-have[both][i-1].T != time.Minute.Milliseconds() {
						switches++
					}
				}
				require.True(t, kill || switches <= 1, "the replicas alternate %d times", switches)
			}
		})
	}
}
