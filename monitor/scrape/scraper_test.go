// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// farmConfig returns a configuration that scrapes f every second, with the targets in the file_sd
// file sd.
func farmConfig(f *targetFarm, sd string) string {
	return fmt.Sprintf(`
global: {scrape_interval: 1s, scrape_timeout: 1s}
scrape_configs:
- job_name: farm
  proxy_url: %s
  http_headers: {X-Node: {values: [NODE]}}
  file_sd_configs: [{files: [%s], refresh_interval: 1s}]
`, f.URL, sd)
}

func writeTargets(t *testing.T, path string, n int) {
	t.Helper()
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(`"t%d.test:80"`, i)
	}
	text := `[{"targets": [` + strings.Join(list, ",") + `]}]`
	require.NoError(t, os.WriteFile(path+".new", []byte(text), 0o644))
	require.NoError(t, os.Rename(path+".new", path))
}

// awaitOwners waits until each of n targets is scraped by exactly one node and ok accepts the
// result. It returns the owner of each target.
func awaitOwners(t *testing.T, f *targetFarm, n int, ok func(owners map[string]string) bool) map[string]string {
	t.Helper()
	var found map[string]string
	require.EventuallyWithT(t, func(t *assert.CollectT) {
		owners, err := f.owners(time.Now().Add(-f.window), n)
		require.NoError(t, err)
		require.True(t, ok(owners), "unexpected owners: %v", owners)
		found = owners
	}, testnode.Timeout, 100*time.Millisecond)
	return found
}

func ownersOf(owners map[string]string) []string {
	var out []string
	for _, o := range owners {
		if !slices.Contains(out, o) {
			out = append(out, o)
		}
	}
	slices.Sort(out)
	return out
}

func ownedBy(want ...string) func(map[string]string) bool {
	return func(owners map[string]string) bool { return slices.Equal(ownersOf(owners), want) }
}

// A stopping node hands its targets over. The other nodes continue scraping them, no target has two
// scrapers for longer than an interval, and no series is marked stale.
func TestTargetsMoveWithoutStaleMarkers(t *testing.T) {
	t.Parallel()
	const targets = 60
	const every = 2 * time.Second
	for _, window := range []time.Duration{0, time.Hour} {
		t.Run(window.String(), func(t *testing.T) {
			t.Parallel()
			f := newFarm(t)
			f.window = 5 * time.Second
			sd := filepath.Join(t.TempDir(), "sd.json")
			writeTargets(t, sd, targets)
			nodes := startScrapers(t, scrape.ShardSpread, entry.Settings{OutOfOrderWindow: window},
				strings.Replace(farmConfig(f, sd), "scrape_interval: 1s", "scrape_interval: 2s", 1))
			before := awaitOwners(t, f, targets, ownedBy("n1", "n2", "n3"))
			since := time.Now().Add(-5 * time.Second)
			ctx, cancel := context.WithTimeout(t.Context(), testnode.Timeout)
			defer cancel()
			require.NoError(t, nodes[0].scraper.Stop(ctx))
			stopped := time.Now()
			after := awaitOwners(t, f, targets, ownedBy("n2", "n3"))
			for target, owner := range before {
				if owner != "n1" {
					require.Equal(t, owner, after[target], "%s moved although its owner is still running", target)
				}
			}
			// A stale marker would be written 2.1 intervals after the last scrape.
			time.Sleep(time.Until(stopped.Add(3 * every)))
			requireNoStaleMarkers(t, nodes[1])
			requireShortOverlap(t, f.requests(since), every)
		})
	}
}

// requireShortOverlap checks that two nodes scrape the same target for at most one interval. It
// allows scrapes to be half an interval late, and allows more for a tenth of the targets in case
// the machine is busy.
func requireShortOverlap(t *testing.T, all map[string][]scrapeRequest, interval time.Duration) {
	t.Helper()
	var overlaps []time.Duration
	for _, requests := range all {
		first, last := map[string]time.Time{}, map[string]time.Time{}
		var order []string
		for _, v := range requests {
			if _, ok := first[v.node]; !ok {
				first[v.node] = v.at
				order = append(order, v.node)
			}
			last[v.node] = v.at
		}
		for i := 1; i < len(order); i++ {
			overlaps = append(overlaps, last[order[i-1]].Sub(first[order[i]]))
		}
	}
	slices.Sort(overlaps)
	require.NotEmpty(t, overlaps, "no target has moved")
	require.Less(t, overlaps[(len(overlaps)-1)*9/10], interval*3/2, "two nodes scraped a target for too long: %v", overlaps)
	require.Less(t, overlaps[len(overlaps)-1], interval+testnode.Timeout, "two nodes scraped a target for too long: %v", overlaps)
}

// A target that disappears from discovery is marked stale, its empty scrape pool remains, and new
// targets are scraped.
func TestDiscoveryIsFollowed(t *testing.T) {
	t.Parallel()
	f := newFarm(t)
	sd := filepath.Join(t.TempDir(), "sd.json")
	writeTargets(t, sd, 20)
	nodes := startScrapers(t, scrape.ShardSpread, entry.Settings{}, farmConfig(f, sd))
	awaitOwners(t, f, 20, ownedBy("n1", "n2", "n3"))
	writeTargets(t, sd, 0)
	for _, n := range nodes {
		require.Eventually(t, func() bool {
			gone := 0
			for _, values := range n.samples("answer") {
				if values[len(values)-1] == "stale" {
					gone++
				}
			}
			return gone == 20
		}, testnode.Timeout, 100*time.Millisecond)
		require.Equal(t, []string{"farm"}, n.scraper.Pools().ScrapePools())
	}
	writeTargets(t, sd, 25)
	awaitOwners(t, f, 25, ownedBy("n1", "n2", "n3"))
	for _, n := range nodes {
		n.configure("global: {}")
	}
	for _, n := range nodes { // The first node keeps the job until the second has removed it.
		require.Eventually(t, func() bool { return len(n.scraper.Pools().ScrapePools()) == 0 }, testnode.Timeout, 10*time.Millisecond)
	}
}

func TestLeaderScrapes(t *testing.T) {
	t.Parallel()
	f := newFarm(t)
	sd := filepath.Join(t.TempDir(), "sd.json")
	writeTargets(t, sd, 10)
	nodes := startScrapers(t, scrape.ShardLeader, entry.Settings{}, farmConfig(f, sd))
	// A busy machine causes spurious elections, so each check looks for the current leader.
	var leader *scrapeNode
	ownedByLeader := func(owners map[string]string) bool {
		i := slices.IndexFunc(nodes, func(n *scrapeNode) bool { return n.Roster.IsLeader() && ownedBy(n.ID())(owners) })
		if i >= 0 {
			leader = nodes[i]
		}
		return i >= 0
	}
	for end := time.Now().Add(2 * testnode.Timeout); ; {
		awaitOwners(t, f, 10, ownedByLeader)
		first := leader
		err := first.Failover.TransferLeadership(t.Context(), "")
		awaitOwners(t, f, 10, ownedByLeader)
		if leader != first {
			break
		}
		require.True(t, time.Now().Before(end), "the leader did not change: %v", err)
	}
	requireNoStaleMarkers(t, leader)
}

// requireNoStaleMarkers checks that no series was marked stale, except for targets with a failed
// scrape.
func requireNoStaleMarkers(t *testing.T, n *scrapeNode) {
	t.Helper()
	failed := map[string]bool{}
	for series, values := range n.samples("up") {
		require.NotContains(t, values, "stale", series)
		failed[strings.Replace(series, `"up"`, `"answer"`, 1)] = slices.Contains(values, "0")
	}
	for series, values := range n.samples("answer") {
		if !failed[series] {
			require.NotContains(t, values, "stale", series)
		}
	}
}

// Three machines share a configuration, and each runs an exporter on localhost. All three exporters
// are scraped, no series mixes samples from two of them, and the exporter of a node that has just
// stopped is neither down nor stale.
func TestLocalhostOnThreeMachines(t *testing.T) {
	t.Parallel()
	for _, mode := range []scrape.ShardMode{scrape.ShardSpread, scrape.ShardLeader} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			f := newFarm(t)
			f.handler = func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "text/plain; version=0.0.4")
				fmt.Fprintln(w, "machine", r.Header.Get("X-Node")[1:])
			}
			nodes := startScrapers(t, mode, entry.Settings{ManyMachines: true}, fmt.Sprintf(`
global: {scrape_interval: 1s, scrape_timeout: 1s}
scrape_configs:
- job_name: node
  proxy_url: %s
  http_headers: {X-Node: {values: [NODE]}}
  static_configs: [{targets: ['localhost:9100']}]
`, f.URL))
			reader := nodes[0]
			series := func(name string, machine int) string {
				return fmt.Sprintf(`{__name__=%q, instance="n%d:9100", job="node"}`, name, machine)
			}
			last := func(name string, machine int) string {
				if values := reader.samples(name)[series(name, machine)]; len(values) > 0 {
					return values[len(values)-1]
				}
				return ""
			}
			require.Eventually(t, func() bool {
				return last("machine", 1) == "1" && last("machine", 2) == "2" && last("machine", 3) == "3" && last("up", 3) == "1"
			}, testnode.Timeout, 100*time.Millisecond)
			require.NoError(t, nodes[2].scraper.Stop(t.Context()))
			scrapes := func() int { return len(reader.samples("up")[series("up", 1)]) }
			before := scrapes()
			require.Eventually(t, func() bool { return scrapes() > before+4 }, testnode.Timeout, 100*time.Millisecond)
			require.Equal(t, "1", last("up", 3))
			require.Equal(t, "3", last("machine", 3))

			all := reader.samples("machine")
			require.Len(t, all, 3)
			for machine := 1; machine <= 3; machine++ {
				for _, value := range all[series("machine", machine)] {
					require.Contains(t, []string{fmt.Sprint(machine), "stale"}, value)
				}
			}
			require.Len(t, reader.samples("up"), 3)
		})
	}
}

// All targets are scraped even if the nodes discover different ones, as with files that an agent
// writes on each machine.
func TestNodesFindDifferentTargets(t *testing.T) {
	t.Parallel()
	f := newFarm(t)
	dir := t.TempDir()
	for _, node := range []string{"n1", "n2", "n3"} {
		text := fmt.Sprintf(`[{"targets": ["a.%[1]s:80", "b.%[1]s:80", "c.%[1]s:80", "d.%[1]s:80", "all:80"]}]`, node)
		require.NoError(t, os.WriteFile(filepath.Join(dir, node+".json"), []byte(text), 0o600))
	}
	startScrapers(t, scrape.ShardSpread, entry.Settings{}, farmConfig(f, filepath.Join(dir, "NODE.json")))
	awaitOwners(t, f, 13, func(owners map[string]string) bool {
		for target, owner := range owners {
			if target != "all:80" && target[2:] != owner+":80" {
				return false
			}
		}
		return true
	})
}
