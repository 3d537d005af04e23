// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	_ "github.com/prometheus/prometheus/discovery/file"
	_ "github.com/prometheus/prometheus/discovery/http"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/monitor/scrape/ingest"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// scrapeNode is a node of a real cluster, with a Scraper.
type scrapeNode struct {
	*testnode.Node
	scrape.NoIsland
	t          *testing.T
	scraper    *scrape.Scraper
	ownMachine bool // Whether to pretend that each node has its own machine.
}

// spreadRoster makes nodes on loopback appear to be on different machines.
type spreadRoster struct{ *cluster.Roster }

func (r spreadRoster) Machines() (map[string]string, bool) {
	machines, many := r.Roster.Machines()
	for id := range machines {
		machines[id], many = id, true
	}
	return machines, many
}

// PublishAttribute completes scrape.Island.
func (n *scrapeNode) PublishAttribute(name string, value func() any) {
	n.Reporter.PublishAttribute(name, value)
}

// startScrapers starts a three-node cluster that scrapes with the given configuration, in which
// NODE is replaced by each node's ID. The nodes share a machine unless settings.ManyMachines is
// set.
func startScrapers(t *testing.T, mode scrape.ShardMode, settings entry.Settings, yaml string) []*scrapeNode {
	t.Helper()
	var nodes []*scrapeNode
	for _, node := range testnode.StartCluster(t, cluster.Config{Settings: func() entry.Settings { return settings }}) {
		n := &scrapeNode{Node: node, t: t, ownMachine: settings.ManyMachines}
		n.start(mode)
		nodes = append(nodes, n)
	}
	testnode.StopOnCleanup(t, nodes, func(ctx context.Context, n *scrapeNode) {
		_, _ = n.scraper.Stop(ctx), n.Shutdown(ctx) // Both fail because ctx is already canceled.
		require.NoError(t, n.FSM.Close())
	})
	for _, n := range nodes {
		n.configure(yaml)
	}
	for _, n := range nodes {
		require.Eventually(t, func() bool { return n.Ready() == nil }, testnode.Timeout, 10*time.Millisecond)
	}
	return nodes
}

func (n *scrapeNode) start(mode scrape.ShardMode) {
	n.t.Helper()
	sd, err := discovery.CreateAndRegisterSDMetrics(n.Registry)
	require.NoError(n.t, err)
	components := scrape.ClusterOf(n.Node.Node, n)
	if n.ownMachine {
		components.Roster = spreadRoster{n.Roster}
	}
	n.scraper, err = scrape.New(scrape.Options{
		Records: n.FSM, StoredLabels: n.FSM.StoredLabels,
		Cluster: components, Mode: mode, SDMetrics: sd, Logger: n.Config.Logger, Registerer: n.Registry,
		Appendable: appender.New(appender.Options{
			FSM: n.FSM, Clock: testnode.Lone("n1"), Proposer: n.Requests, Registerer: n.Registry, ZeroSamples: true,
			Timeout: time.Hour, // Stop must not wait for this timeout, even on the last node.
		}),
		DiscoveryInterval: model.Duration(50 * time.Millisecond), Features: scrape.Features{Features: ingest.Features{ParseST: true}},
		Suspects: testnode.NewQuarantine(n.t),
	})
	require.NoError(n.t, err)
	n.scraper.EndRemovedTargets(n.Node.Node, n.FSM, n.Registry)
	n.scraper.ReplicateMembers(n.Node.Node, n.FSM)
	n.scraper.Start()
}

func (n *scrapeNode) configure(yaml string) {
	n.t.Helper()
	cfg, err := config.Load(strings.ReplaceAll(yaml, "NODE", n.ID()), slog.New(slog.DiscardHandler))
	require.NoError(n.t, err)
	require.NoError(n.t, n.scraper.ApplyConfig(cfg))
}

// samples returns the values of the named metric in this node's state, by series. Stale markers
// appear as "stale".
func (n *scrapeNode) samples(name string) map[string][]string {
	n.t.Helper()
	return samples(n.t, n.FSM, name)
}

func samples(t *testing.T, from storage.Queryable, name string) map[string][]string {
	t.Helper()
	q, err := from.Querier(0, 1<<50)
	require.NoError(t, err)
	defer q.Close()
	out := map[string][]string{}
	set := q.Select(context.Background(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", name))
	for set.Next() {
		s := set.At()
		for it := s.Iterator(nil); ; {
			kind := it.Next()
			if kind == chunkenc.ValNone {
				require.NoError(t, it.Err())
				break
			}
			out[s.Labels().String()] = append(out[s.Labels().String()], formatSample(it, kind))
		}
	}
	require.NoError(t, set.Err())
	return out
}

func formatSample(it chunkenc.Iterator, kind chunkenc.ValueType) string {
	if kind != chunkenc.ValFloat {
		_, h := it.AtFloatHistogram(nil)
		return "histogram of " + fmt.Sprint(h.Count)
	}
	if _, v := it.At(); value.IsStaleNaN(v) {
		return "stale"
	} else {
		return fmt.Sprint(v)
	}
}
