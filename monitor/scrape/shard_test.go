// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// spread returns the assignment of node self in ShardSpread mode, with all members on one machine.
func spread(self string, members ...string) *assignment {
	return &assignment{Assignment: assign.Assignment{Self: self, Members: members, Candidates: members}}
}

func catalogOf(t *testing.T, yaml string, groups ...*targetgroup.Group) *catalog {
	t.Helper()
	cfg, err := config.Load("scrape_configs:\n- job_name: j\n"+yaml, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	c := &catalog{jobs: &jobConfigs{"j": {ScrapeConfig: cfg.ScrapeConfigs[0]}}}
	c.update(targetSets{"j": groups})
	return c
}

func (c *catalog) ownTargets(a *assignment) (sets map[string][]*target, distinct int) {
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

// Exactly one node passes each discovered target to its pool, including dropped and
// invalid targets. Jobs in which a node owns nothing are passed on too.
func TestAssignmentIsComplete(t *testing.T) {
	c := catalogOf(t, `  relabel_configs: [{source_labels: [__address__], regex: 'drop.*', action: drop}]`,
		addresses("a:1", "b:1", "drop-1:1", "drop-2:1", "bad/address"), addresses())
	members := []string{"n1", "n2", "n3"}
	seen := map[model.LabelValue]int{}
	for _, m := range members {
		sets, _ := c.ownTargets(spread(m, members...))
		require.Contains(t, sets, "j")
		for _, target := range sets["j"] {
			seen[target.own[model.AddressLabel]]++
		}
	}
	require.Equal(t, map[model.LabelValue]int{"a:1": 1, "b:1": 1, "drop-1:1": 1, "drop-2:1": 1, "bad/address": 1}, seen)
	sets, n := c.ownTargets(&assignment{})
	require.Zero(t, n)
	require.Contains(t, sets, "j")
	_, n = c.ownTargets(&assignment{Assignment: assign.Assignment{Self: "n1", Members: members, Candidates: []string{"n1"}}})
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

func TestMain(m *testing.M) { testnode.Main(m) }
