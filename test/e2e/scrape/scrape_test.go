// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package scrape_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	targets  = 500
	interval = 4 * time.Second
	// waitTimeout limits each wait for an expected event.
	waitTimeout = 2 * time.Minute
	// lateness is how long after its slot a scrape may reach the target. It is less than an interval,
	// so that a missed scrape cannot pass for a late one.
	lateness = interval / 2
)

func TestMain(m *testing.M) { harness.Main(m) }

// suite is a cluster that scrapes a farm of targets.
type suite struct {
	*testing.T
	farm    *fake.Targets
	cluster *local.Cluster
}

// names returns the target addresses as the elements of a YAML list.
func names() string {
	list := make([]string, targets)
	for i := range list {
		list[i] = fmt.Sprintf(`"t%d.test:80"`, i)
	}
	return strings.Join(list, ",")
}

func start(t *testing.T) *suite {
	path := filepath.Join(t.TempDir(), "prometheus.yml")
	// Use an out-of-order window, so that a wrong stale marker is stored even if it arrives late.
	yaml := fmt.Sprintf("storage: {tsdb: {out_of_order_time_window: 1h}}\n"+
		"global: {scrape_interval: %s, scrape_timeout: %[1]s}\n"+
		"scrape_configs:\n- job_name: farm\n  proxy_from_environment: true\n"+
		"  static_configs: [{targets: [%s]}]\n", interval, names())
	require.NoError(t, os.WriteFile(path, []byte(yaml), 0o644))
	farm := fake.StaticTargets("answer 42\n")
	t.Cleanup(farm.Close)
	s := &suite{t, farm, harness.Prepare(t, local.ClusterOptions{Flags: []string{"--config.file=" + path}})}
	for _, n := range s.cluster.Nodes {
		s.startNode(n)
	}
	for _, n := range s.cluster.Nodes {
		harness.WaitReady(t, n)
	}
	return s
}

func (s *suite) startNode(n *local.Server) {
	s.Helper()
	require.NoError(s, n.Start(s.farm.ProxyEnv(n.Name)))
}

// awaitOwners waits until each target is scraped by exactly one of the given nodes and each of
// these nodes has targets. It returns the owner of each target.
func (s *suite) awaitOwners(desc string, nodes ...string) map[string]string {
	s.Helper()
	var owners map[string]string
	harness.Await(s.T, waitTimeout, desc, func(context.Context) (err error) {
		if owners, err = s.owners(); err != nil {
			return err
		}
		if have := slices.Sorted(maps.Keys(count(owners))); !slices.Equal(have, nodes) {
			return fmt.Errorf("targets are scraped by %v", have)
		}
		return nil
	})
	return owners
}

// owners returns the node that scraped each target in the last 2.5 intervals. It returns an error
// unless each target was scraped by exactly one node, at least twice. One scrape is not enough,
// because a node that has just started may scrape a target once before leaving it to another node.
func (s *suite) owners() (map[string]string, error) {
	out := map[string]string{}
	for target, scrapes := range s.farm.Since(time.Now().Add(-interval * 5 / 2)) {
		for _, v := range scrapes {
			if v.Node != scrapes[0].Node {
				return nil, fmt.Errorf("%s was scraped by %s and %s", target, scrapes[0].Node, v.Node)
			}
		}
		if len(scrapes) > 1 {
			out[target] = scrapes[0].Node
		}
	}
	if len(out) != targets {
		return nil, fmt.Errorf("%d of %d targets were scraped twice", len(out), targets)
	}
	return out, nil
}

func count(owners map[string]string) map[string]int {
	n := map[string]int{}
	for _, node := range owners {
		n[node]++
	}
	return n
}

func TestFiveHundredTargets(t *testing.T) {
	s := start(t)
	began := time.Now()
	all := s.awaitOwners("all nodes to scrape", "n1", "n2", "n3")
	for node, n := range count(all) {
		require.InEpsilon(t, targets/3, n, 0.2, "targets of %s", node)
	}
	s.requireShown(all, s.cluster.Nodes)

	// Kill a node. Its targets are taken over, and no other targets move.
	steady := time.Now()
	victim := s.cluster.Nodes[0]
	require.NoError(t, victim.Kill())
	died := time.Now()
	without := s.awaitOwners("two nodes to take over", "n2", "n3")
	s.awaitOwned(s.cluster.Nodes[1:])
	s.requireMoved(all, without, victim.Name)
	s.requireTakenOver(victim.Name, died)
	s.requireOneAtATime(steady, all, without)
	s.requireShown(without, s.cluster.Nodes[1:])

	// Restart the node. The original assignment is restored.
	steady = time.Now()
	s.startNode(victim)
	harness.WaitReady(t, victim)
	require.Equal(t, all, s.awaitOwners("the node to take its targets back", "n1", "n2", "n3"))
	s.requireOneAtATime(steady, without, all)

	// Stop a node gracefully. Its targets move immediately.
	steady = time.Now()
	stopped := s.cluster.Nodes[1]
	left := time.Now()
	require.NoError(t, stopped.Stop())
	rest := s.awaitOwners("the two remaining nodes to take over", "n1", "n3")
	s.requireMoved(all, rest, stopped.Name)
	s.requireOneAtATime(steady, all, rest)
	s.requireTakenOver(stopped.Name, left)
	// Stale markers are written 2.1 intervals after the last scrape.
	time.Sleep(time.Until(left.Add(3 * interval)))
	s.requireNeverStale(began)

	// Freeze a node. Until it is detected as dead, the targets API warns that its targets are
	// missing.
	require.NoError(t, victim.Pause())
	defer func() { require.NoError(t, victim.Resume()) }()
	s.requireWarning(s.cluster.Nodes[2], "node "+victim.Name+": ")
}

func (s *suite) requireWarning(n *local.Server, want string) {
	s.Helper()
	cl := n.Client()
	defer cl.Close()
	resp, err := cl.Get(s.Context(), "/api/v1/targets", nil)
	require.NoError(s, err)
	var result struct {
		Data     struct{ ActiveTargets []struct{ Node string } }
		Warnings []string
	}
	require.NoError(s, json.Unmarshal(resp.Body, &result))
	require.Len(s, result.Warnings, 1)
	require.Contains(s, result.Warnings[0], want)
	require.NotEmpty(s, result.Data.ActiveTargets)
	for _, t := range result.Data.ActiveTargets {
		require.Equal(s, n.Name, t.Node)
	}
}

// requireMoved checks that only the targets of the node gone have moved.
func (s *suite) requireMoved(before, after map[string]string, gone string) {
	s.Helper()
	for target, node := range before {
		if node != gone {
			require.Equal(s, node, after[target], target)
		}
	}
}

// awaitOwned waits until the given nodes together scrape all targets.
func (s *suite) awaitOwned(nodes []*local.Server) {
	s.Helper()
	clients := harness.Clients(s.T, nodes)
	harness.Await(s.T, waitTimeout, "nodes to scrape all targets", func(ctx context.Context) error {
		sum := 0.0
		for _, cl := range clients {
			m, err := cl.Metrics(ctx)
			if err != nil {
				return err
			}
			sum += m.Sum("deucalion_scrape_targets")
		}
		if sum != targets {
			return fmt.Errorf("nodes scrape %v targets", sum)
		}
		return nil
	})
}

// requireTakenOver checks that no target of the node gone, which exited at the given time, missed
// more than one scrape. docs/background/guarantees.md promises that such targets move at once, so
// only a scrape that is due during the move may be lost.
func (s *suite) requireTakenOver(gone string, at time.Time) {
	s.Helper()
	var gaps []time.Duration
	var longest time.Duration
	for target, scrapes := range s.farm.Since(at.Add(-3 * interval)) {
		var last, next time.Time
		for _, v := range scrapes {
			switch {
			case v.Node == gone:
				last = v.At
			case next.IsZero():
				next = v.At
			}
		}
		if last.IsZero() {
			continue // The target belonged to another node.
		}
		require.False(s, next.IsZero(), "%s was never scraped again", target)
		gaps, longest = append(gaps, next.Sub(last)), max(longest, next.Sub(at))
	}
	s.requireShort(gaps, 2*interval, "scrape gaps")
	s.Logf("all targets of %s had been scraped again after %s; longest gap %s", gone,
		longest.Round(time.Millisecond), slices.Max(gaps).Round(time.Millisecond))
}

// requireShort checks that none of the times between two scrapes exceeds bound plus lateness.
func (s *suite) requireShort(times []time.Duration, bound time.Duration, desc string) {
	s.Helper()
	slices.Sort(times)
	require.NotEmpty(s, times, desc)
	require.LessOrEqual(s, times[len(times)-1], bound+lateness, "%s: %v", desc, times)
}

// requireOneAtATime checks that a target's old and new owner overlapped for at most one interval,
// and that no other node scraped it. Both owners scrape in the same slots or slightly later.
func (s *suite) requireOneAtATime(since time.Time, before, after map[string]string) {
	s.Helper()
	var both []time.Duration
	for target, scrapes := range s.farm.Since(since) {
		var first, last time.Time
		for _, v := range scrapes {
			require.Contains(s, []string{before[target], after[target]}, v.Node, target)
			if v.Node == before[target] {
				last = v.At
			} else if first.IsZero() {
				first = v.At
			}
		}
		if !first.IsZero() {
			both = append(both, last.Sub(first))
		}
	}
	s.requireShort(both, interval, "overlap of old and new owner")
}

// requireShown checks that the targets API of each given node lists all targets with their owners.
func (s *suite) requireShown(owners map[string]string, nodes []*local.Server) {
	s.Helper()
	for _, n := range nodes {
		cl := n.Client()
		defer cl.Close()
		harness.Await(s.T, waitTimeout, "the targets on "+n.Name, func(ctx context.Context) error {
			var data struct {
				ActiveTargets []struct {
					ScrapeURL, Node, Health string
					Labels                  map[string]string
				}
			}
			if err := cl.Data(ctx, "/api/v1/targets", nil, &data); err != nil {
				return err
			}
			shown := map[string]string{}
			for _, t := range data.ActiveTargets {
				if t.Health != "up" {
					return fmt.Errorf("%s is %s", t.ScrapeURL, t.Health)
				}
				shown[t.Labels["instance"]] = t.Node
			}
			if len(data.ActiveTargets) != targets || !maps.Equal(shown, owners) {
				for target, node := range owners {
					if shown[target] != node {
						return fmt.Errorf("%d targets are shown, and %s with node %q, not %q", len(data.ActiveTargets), target, shown[target], node)
					}
				}
				return fmt.Errorf("%d targets are shown", len(data.ActiveTargets))
			}
			return nil
		})
	}
}

// requireNeverStale checks that every running node has all series of the farm, without any stale
// markers.
func (s *suite) requireNeverStale(began time.Time) {
	s.Helper()
	for _, n := range s.cluster.Nodes {
		if !n.Running() {
			continue
		}
		series := 0
		for key, samples := range harness.ReadAll(s.T, n) {
			if !strings.Contains(key, `__name__="up"`) && !strings.Contains(key, `__name__="answer"`) {
				continue
			}
			series++
			for _, x := range samples {
				require.NotEqual(s, value.StaleNaN, x.Bits, "%s: %s is stale %s after the start", n.Name, key, time.UnixMilli(x.T).Sub(began))
			}
		}
		require.Equal(s, 2*targets, series, n.Name)
	}
}
