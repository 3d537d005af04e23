// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/bucket"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage"
)

// growToThree adds two nodes with the given flags to a single node, and lets one of them lead.
func (w *world) growToThree(flags storageFlags) {
	for len(w.machines) < 3 {
		w.nodeCount++
		id := fmt.Sprint("n", w.nodeCount)
		m := &machine{w: w, id: id, ip: fmt.Sprint("10.0.0.", w.nodeCount), dir: filepath.Join(w.dir, id+"-1"), bootstrapExpect: 3, flagOverride: &flags}
		require.NoError(w, os.Mkdir(m.dir, 0o755))
		w.machines = append(w.machines, m)
		m.start()
	}
	w.awaitHealthy()
	w.must(func(ctx context.Context, p *process) error { return p.cluster.Failover.TransferLeadership(ctx, "n2") })
}

func TestGrowthWithoutFilesKeepsAlerting(t *testing.T) {
	inWorld(t, 1, 0, func(w *world) {
		run, installed := &rolloutRun{world: w}, false
		defer run.serve()()
		w.config, w.editConfig = "{}", func(m *machine, c *config.Config) {
			if m.id == "n1" || installed {
				run.readFiles(m, c)
			}
		}
		status := func() *rollout.Status {
			s, err := apiclient.Get[api.ClusterStatus](w.Context(), w.machines[1].running.Load().endpoint(), "api/v1/cluster", nil)
			require.NoError(w, err)
			return s.Configuration
		}
		w.startNodes(1)
		defer w.stopAll()
		w.awaitHealthy()
		start := time.Now()
		w.growToThree(w.storageFlags)
		time.Sleep(2 * time.Minute)

		run.mu.Lock()
		sent := append(slices.Clone(run.sent), sentAlert{received: time.Now()})
		run.mu.Unlock()
		for i := 1; i < len(sent); i++ {
			require.Less(w, sent[i].received.Sub(sent[i-1].received), 2*rolloutEvaluations, "pause between notifications")
		}
		require.WithinDuration(w, start, sent[0].received, time.Minute)
		scrapes := scrapesBySource(w.compareNodes())
		for i := range firstRevision().unused {
			require.GreaterOrEqual(w, len(scrapes[exporterAddress(i)]), int(2*time.Minute/longInterval)-1, "scrapes of target %d", i)
		}
		require.Contains(w, status().Nodes[1].Differences, rollout.Difference{Name: "rule_files", InheritedFrom: []string{"n1"}})

		installed = true
		for _, m := range w.machines {
			require.NoError(w, m.use((*process).loadConfig))
		}
		time.Sleep(30 * time.Second)
		require.True(w, status().Agreed, "%+v", status())
	})
}

func TestGrowthKeepsTheBucket(t *testing.T) {
	for _, hasOtherBucket := range []bool{false, true} {
		inWorld(t, 1, 0, func(w *world) {
			w.config, w.storageFlags = "{}", storageFlags{bucket: newFlakyBucket(w.rng(5, 0))}
			w.startNodes(1)
			defer w.stopAll()
			w.awaitHealthy()
			flags, other := storageFlags{}, newFlakyBucket(w.rng(5, 1))
			if hasOtherBucket {
				flags.bucket = other
			}
			w.growToThree(flags)
			time.Sleep(time.Minute)
			w.push(orders, scraped(ago(day/2), ago(0)))
			w.awaitCatalog("an upload", func(c bucket.Catalog) bool { return len(c.Blocks) > 0 })
			require.Empty(w, other.Objects())
		})
	}
}

// The first node's size limit, or its lack of one, holds even while that node is down.
func TestGrowthKeepsTheSizeLimit(t *testing.T) {
	for _, limit := range []int64{0, 1} {
		inWorld(t, 1, 0, func(w *world) {
			w.config, w.storageFlags = "{}", storageFlags{retentionSize: limit}
			w.startNodes(1)
			defer w.stopAll()
			w.awaitHealthy()
			w.growToThree(storageFlags{retentionSize: 1 - limit})
			w.machines[0].stop()
			w.machines = w.machines[1:] // The client writes to the first machine.
			w.push(orders, scraped(ago(day), ago(0)))
			w.must(func(ctx context.Context, p *process) error { // This flushes the memtables.
				_, err := p.cluster.Requests.Propose(ctx, entry.EncodeClean("flush"))
				return err
			})
			time.Sleep(3 * time.Minute)
			state := w.machines[1].running.Load().fsm
			require.Equal(w, limit > 0, state.Cutoff() != storage.NoTime)
			if limit == 0 {
				require.Positive(w, state.Storage().BlocksSize())
			}
		})
	}
}
