// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

func owners(members ...string) map[uint64]string {
	out := map[uint64]string{}
	for i := range 500 {
		key := targetKey("node", fmt.Sprintf("http://host-%d:9100/metrics", i))
		out[key] = rendezvousOwner(members, key)
	}
	return out
}

func TestOwnersAreBalanced(t *testing.T) {
	for _, members := range [][]string{{"n1", "n2", "n3"}, {"a", "b", "c", "d", "e"}, {"0f3ac1", "77d0e2", "9be04f"}} {
		count := map[string]int{}
		for _, o := range owners(members...) {
			count[o]++
		}
		require.Len(t, count, len(members))
		for m, n := range count {
			require.InEpsilon(t, 500/len(members), n, 0.2, "%s of %v", m, members)
		}
	}
}

// When a node leaves or joins, only its own targets move.
func TestMembershipChangeMovesFewTargets(t *testing.T) {
	three, two := owners("n1", "n2", "n3"), owners("n1", "n3")
	moved := 0
	for key, had := range three {
		if has := two[key]; has != had {
			require.Equal(t, "n2", had)
			moved++
		}
	}
	require.NotZero(t, moved)
	require.Equal(t, three, owners("n3", "n2", "n1"), "the order of the members must not matter")
	require.Empty(t, rendezvousOwner(nil, 1))
}

// spread returns the assignment of node self in ShardSpread mode, with all members on one machine.
func spread(self string, members ...string) *assignment {
	return &assignment{self: self, members: members, candidates: members}
}

func catalogOf(t *testing.T, yaml string, groups ...*targetgroup.Group) *catalog {
	t.Helper()
	cfg, err := config.Load("scrape_configs:\n- job_name: j\n"+yaml, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	c := &catalog{jobs: &jobConfigs{"j": {ScrapeConfig: cfg.ScrapeConfigs[0]}}}
	c.update(targetSets{"j": groups})
	return c
}

func (c *catalog) ownTargets(a *assignment) (sets targetSets, distinct int) {
	inv := new(inventory).next(*c, a)
	return inv.changesSince(&inventory{}), inv.scraped
}

func (c *catalog) moves(from, to *assignment) (movedIn, movedOut int) {
	before := new(inventory).next(*c, from)
	return handover{}.start(before, before.next(*c, to))
}

func addresses(list ...string) *targetgroup.Group {
	g := &targetgroup.Group{Source: "s"}
	for _, a := range list {
		g.Targets = append(g.Targets, model.LabelSet{model.AddressLabel: model.LabelValue(a)})
	}
	return g
}

// A Pod with several ports is discovered once per port, and relabeling turns these into identical
// targets. They must all go to the same node.
func TestDuplicateTargetsShareOwner(t *testing.T) {
	c := catalogOf(t, `  relabel_configs: [{source_labels: [__address__], regex: '(.*):\d+', replacement: '$1:9100', target_label: __address__}]`,
		addresses("a:1", "a:2", "a:3", "b:1", "b:2", "c:1"))
	members := []string{"n1", "n2", "n3"}
	total := 0
	for _, m := range members {
		_, n := c.ownTargets(spread(m, members...))
		total += n
	}
	require.Equal(t, 3, total)
}

// Exactly one node passes each discovered target to its scrape manager, including dropped and
// invalid targets. Jobs in which a node owns nothing are passed on too.
func TestAssignmentIsComplete(t *testing.T) {
	c := catalogOf(t, `  relabel_configs: [{source_labels: [__address__], regex: 'drop.*', action: drop}]`,
		addresses("a:1", "b:1", "drop-1:1", "drop-2:1", "bad/address"), addresses())
	members := []string{"n1", "n2", "n3"}
	seen := map[model.LabelValue]int{}
	for _, m := range members {
		sets, _ := c.ownTargets(spread(m, members...))
		require.Contains(t, sets, "j")
		for _, g := range sets["j"] {
			for _, target := range g.Targets {
				seen[target[model.AddressLabel]]++
			}
		}
	}
	require.Equal(t, map[model.LabelValue]int{"a:1": 1, "b:1": 1, "drop-1:1": 1, "drop-2:1": 1, "bad/address": 1}, seen)
	sets, n := c.ownTargets(&assignment{})
	require.Zero(t, n)
	require.Contains(t, sets, "j")
	_, n = c.ownTargets(&assignment{self: "n1", members: members, candidates: []string{"n1"}})
	require.Equal(t, 2, n)
}

func TestMoves(t *testing.T) {
	var list []string
	for i := range 100 {
		list = append(list, fmt.Sprintf("h%d:1", i))
	}
	c := catalogOf(t, "", addresses(list...))
	both, alone := spread("n1", "n1", "n2"), spread("n1", "n1")
	_, mine := c.ownTargets(both)
	movedIn, movedOut := c.moves(both, alone)
	require.Equal(t, 100-mine, movedIn)
	require.Empty(t, movedOut)
	movedIn, movedOut = c.moves(alone, both)
	require.Zero(t, movedIn)
	require.Equal(t, 100-mine, movedOut)
}

func TestParticipation(t *testing.T) {
	transient := fmt.Errorf("%w: no leader", cluster.ErrNotReady)
	require.Zero(t, participation{}.next(transient, true), "a node that has never been ready must not participate")
	ready := participation{}.next(nil, false)
	require.True(t, ready.offers)
	require.Equal(t, ready, ready.next(cluster.ErrLagging, true), "a member may lag")
	cutOff := ready.next(transient, true)
	require.True(t, cutOff.cutOff)
	require.True(t, cutOff.offers, "a member must keep participating during an election")
	require.False(t, cutOff.next(cluster.ErrLagging, false).offers, "a removed node must catch up first")
	for _, cause := range []error{cluster.ErrStopped, cluster.ErrDiskFull, cluster.ErrClockOff, cluster.ErrFSMFailed} {
		require.False(t, ready.next(errors.Join(cluster.ErrNotReady, cause), true).offers)
	}
}

// fakeCluster is a cluster as seen by node n1.
type fakeCluster struct {
	*FakePeer
	*testnode.Solo // Nil, because these tests use no log.

	leader  string
	members []cluster.Member
}

func newFakeCluster(members ...cluster.Member) *fakeCluster {
	return &fakeCluster{FakePeer: NewFakePeer(testnode.NewNetwork("n1").Peers[0]), members: members}
}

func (v *fakeCluster) Leader() (string, bool)    { return v.leader, v.leader != "" }
func (v *fakeCluster) Members() []cluster.Member { return v.members }

func scraping(ids ...string) []cluster.Member {
	var out []cluster.Member
	for _, id := range ids {
		out = append(out, cluster.Member{ID: id, Told: map[string]json.RawMessage{protocol.ScrapingAttr.Name(): []byte("true")}})
	}
	return out
}

// A target has the same scrape offset on nodes with different hostnames. The offset still depends
// on the external labels.
func TestNodesShareSlots(t *testing.T) {
	a, b := offsetSeed(t, "a.example", "one"), offsetSeed(t, "b.example", "one")
	require.NotZero(t, a)
	require.Equal(t, a, b)
	require.NotEqual(t, a, offsetSeed(t, "a.example", "two"))
}

// offsetSeed returns the seed from which a Scraper derives the scrape offsets of its targets.
func offsetSeed(t *testing.T, host, cluster string) uint64 {
	t.Helper()
	registry := prometheus.NewRegistry()
	sd, err := discovery.CreateAndRegisterSDMetrics(registry)
	require.NoError(t, err)
	var o scrape.Options
	require.NoError(t, prompatch.SetScrapeHostname(&o, host))
	s, err := New(Options{
		Cluster: FakeCluster(newFakeCluster()), Scrape: o, SDMetrics: sd, Logger: slog.New(slog.DiscardHandler), Registerer: registry,
		StoredLabels: nothingStored,
		Appendable:   appender.New(appender.Options{FSM: testnode.NewSolo(t).FSM, Clock: testnode.Lone("n1"), Registerer: registry}),
		Suspects:     testnode.NewQuarantine(t),
	})
	require.NoError(t, err)
	t.Cleanup(s.cancel)
	c, err := config.Load("global: {external_labels: {cluster: "+cluster+"}}", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, s.ApplyConfig(c))
	return reflect.ValueOf(s.manager).Elem().FieldByName("offsetSeed").Uint()
}

func TestMain(m *testing.M) { testnode.Main(m) }
