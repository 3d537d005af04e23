// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolloutcheck_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/rolloutcheck"
)

// rolloutCluster is the input of rolloutcheck.Status for three nodes.
type rolloutCluster struct {
	view    rollout.View
	members []peers.Status
}

// files returns a configuration with the given rules, and with pairs of job name and hash. Each job
// has one static target.
func files(rules string, jobs ...string) rollout.Config {
	c := rollout.Config{rollout.Rules: {rollout.Whole: rules}, rollout.Jobs: {}, rollout.StaticTargets: {}}
	for i := 0; i < len(jobs); i += 2 {
		c[rollout.Jobs][jobs[i]], c[rollout.StaticTargets][jobs[i]+" host:80"] = jobs[i+1], jobs[i+1]
	}
	return c
}

// newCluster returns a cluster in which all nodes have loaded and applied the same files.
func newCluster() *rolloutCluster {
	c := &rolloutCluster{view: rollout.View{Self: "n1", Voters: []string{"n1", "n2", "n3"}, Members: map[string]rollout.Member{}}}
	for _, id := range c.view.Voters {
		report := peers.Report{Told: map[string]json.RawMessage{}}
		c.members = append(c.members, peers.Status{ID: id, Role: peers.RoleFollower, Report: report})
	}
	c.load(files("r", "api", "a"), 0, 1, 2)
	c.commit(files("r", "api", "a"))
	return c
}

func (c *rolloutCluster) set(name string, value any, nodes ...int) {
	for _, i := range nodes {
		c.members[i].Told[name], _ = json.Marshal(value) // The values of the tests are encodable.
	}
}

func (c *rolloutCluster) load(config rollout.Config, nodes ...int) {
	report := rollout.Report{Loaded: config}
	c.set("configuration", report.Summary(), nodes...)
	for _, i := range nodes {
		c.view.Members[c.members[i].ID] = rollout.Member{Report: report, Current: true}
	}
}

func (c *rolloutCluster) commit(config rollout.Config) {
	c.view.Agreed = config
	c.set("configuration_in_effect", config.Effective().Digest(), 0, 1, 2)
}

func TestStatus(t *testing.T) {
	exemplars := []map[string]string{{"setting": "max_exemplars", "value": "9"}}
	apiIsLocal := map[rollout.Section][]string{rollout.Jobs: {"api"}, rollout.StaticTargets: {"api host:80"}}
	const askAnother = "pending: cannot be compared until node n1 has caught up; ask another node"
	const uncommitted = "pending: has a configuration that the leader has not committed yet"
	for name, tc := range map[string]struct {
		change func(c *rolloutCluster)
		want   [3]string // By node. "" means that it agrees.
	}{
		"same files": {func(*rolloutCluster) {}, [3]string{}},
		"straggler": {func(c *rolloutCluster) {
			c.load(files("r2", "api", "b", "web", "w"), 0, 1)
			c.commit(files("r2", "api", "b", "web", "w"))
		}, [3]string{2: "differs: differs in rule_files, scrape_configs (api, web)"}},
		"straggler with a removed job": {func(c *rolloutCluster) {
			c.load(files("r"), 0, 1)
			c.commit(files("r", "api", rollout.Removed))
		}, [3]string{2: "differs: differs in scrape_configs (api)"}},
		"other static labels": {func(c *rolloutCluster) {
			other := files("r", "api", "a")
			other[rollout.StaticTargets]["api host:80"] = "other"
			c.load(other, 1)
		}, [3]string{1: "differs: differs in static_configs (api host:80)"}},
		"reload that the view lacks": {
			func(c *rolloutCluster) { c.set("configuration", rollout.Report{Loaded: files("r2")}.Summary(), 1) },
			[3]string{1: "pending: is loading its configuration"},
		},
		"new job before its commit": {
			func(c *rolloutCluster) { c.load(files("r", "api", "a", "web", "w"), 0, 1) },
			[3]string{uncommitted, uncommitted},
		},
		"no majority": {func(c *rolloutCluster) {
			c.load(files("r", "api", "a", "web", "v"), 0)
			c.load(files("r", "api", "a", "web", "w"), 1)
		}, [3]string{"differs: differs in scrape_configs (web)", "differs: differs in scrape_configs (web)"}},
		"job of one node": {func(c *rolloutCluster) { c.load(files("r", "api", "a", "local", "l"), 0) }, [3]string{}},
		"abstention":      {func(c *rolloutCluster) { c.load(files("r", "api", rollout.Abstain), 0) }, [3]string{}},
		"machine-local job": {func(c *rolloutCluster) {
			c.load(files("r", "api", "other"), 1)
			c.load(files("r"), 2)
			c.set("machine_local", apiIsLocal, 0, 1)
		}, [3]string{}},
		"job that is machine-local only on the straggler": {func(c *rolloutCluster) {
			c.load(files("r", "api", "other"), 1)
			c.set("machine_local", apiIsLocal, 1)
		}, [3]string{1: "differs: differs in scrape_configs (api)"}},
		"commit not applied": {
			func(c *rolloutCluster) { c.set("configuration_in_effect", "earlier", 2) },
			[3]string{2: "pending: is switching to another configuration"},
		},
		"not caught up": {
			func(c *rolloutCluster) { delete(c.members[2].Told, "configuration_in_effect") },
			[3]string{2: "pending: has no quorum or has not caught up with the leader"},
		},
		"the answering node has restarted": {func(c *rolloutCluster) {
			c.view.Agreed = nil
			delete(c.members[0].Told, "configuration_in_effect")
		}, [3]string{"pending: has no quorum or has not caught up with the leader", askAnother, askAnother}},
		"node down": {
			func(c *rolloutCluster) { c.members[1] = peers.Status{ID: "n2", Role: peers.RoleUnreachable} },
			[3]string{1: "unreachable: is unreachable"},
		},
		"failed reload": {
			func(c *rolloutCluster) { c.set("reload_failed", true, 0) },
			[3]string{"reload_failed: failed its last reload and keeps its previous configuration"},
		},
		"setting": {
			func(c *rolloutCluster) { c.set("settings_differences", exemplars, 2) },
			[3]string{2: "differs: differs in max_exemplars"},
		},
		"setting that the cluster lowers": {func(c *rolloutCluster) { c.set("settings_differences", exemplars, 0, 1, 2) }, [3]string{}},
		"retention that the straggler has not compared yet": {func(c *rolloutCluster) {
			c.set("settings", map[string]int{"retention_time_ns": 2}, 0)
			c.set("settings", map[string]int{"retention_time_ns": 1}, 2)
		}, [3]string{0: "pending: has other retention limits than another node", 2: "pending: has other retention limits than another node"}},
		"same percentage of different disks": {func(c *rolloutCluster) {
			for i := range c.members {
				c.set("settings", map[string]int{"retention_percentage": 80, "retention_size_bytes": i}, i)
			}
		}, [3]string{}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCluster()
			tc.change(c)
			status := rolloutcheck.Status(&c.view, c.members)
			var got [3]string
			for i, n := range status.Nodes {
				if n.State != rollout.Agrees {
					got[i] = fmt.Sprintf("%s: %s", n.State, n.Detail)
				}
			}
			require.Equal(t, tc.want, got)
			require.Equal(t, tc.want == [3]string{}, status.Agreed)
		})
	}
}

func TestLongListsAreShortened(t *testing.T) {
	c, many := newCluster(), files("r", "api", "a")
	for i := range 12 {
		many[rollout.Jobs][fmt.Sprintf("%c", 'b'+i)] = "x"
	}
	c.load(many, 0)
	require.Equal(t, "scrape_configs (b, c, d, e, f, g, h, i, j, k and 2 more)", rollout.Format(rolloutcheck.Status(&c.view, c.members).Nodes[0].Own))
}
