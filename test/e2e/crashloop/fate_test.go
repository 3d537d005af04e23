// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package crashloop_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// restartAfter is the delay before a crashed node is restarted, as systemd or Kubernetes would do.
const restartAfter = time.Second

// supervised is a cluster whose nodes are restarted whenever they exit.
type supervised struct {
	*local.Cluster
	t *testing.T

	mu      sync.Mutex
	crashes []string // The node of each crash.
}

func supervise(t *testing.T, deadly string, flags ...string) *supervised {
	c, err := local.NewCluster(local.ClusterOptions{Bin: os.Getenv("DEUCALION_BIN"), Dir: t.TempDir(), Flags: flags})
	require.NoError(t, err)
	s := &supervised{Cluster: c, t: t}
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	for _, n := range c.Nodes {
		require.NoError(t, n.Start("DEUCALION_DEADLY="+deadly))
		all.Go(func() {
			for s.awaitExit(ctx, n) {
				if err := n.Start("DEUCALION_DEADLY=" + deadly); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	t.Cleanup(func() {
		cancel()
		all.Wait()
		require.NoError(t, c.Close())
	})
	return s
}

// awaitExit waits until n has exited and the restart delay has passed. It returns false if ctx is
// canceled first.
func (s *supervised) awaitExit(ctx context.Context, n *local.Server) bool {
	err := local.Poll(ctx, func(context.Context) error {
		if n.Running() {
			return errors.New("still running")
		}
		return nil
	})
	if err != nil {
		return false
	}
	s.t.Logf("%s exited", n.Name)
	s.mu.Lock()
	s.crashes = append(s.crashes, n.Name)
	s.mu.Unlock()
	select {
	case <-ctx.Done():
		return false
	case <-time.After(restartAfter):
		return true
	}
}

// query runs an instant query on the first node that responds, and returns the value of the first
// series. It returns an empty string if the result is empty.
func (s *supervised) query(ctx context.Context, query string) (value string, err error) {
	for _, n := range s.Nodes {
		var response struct {
			Error string
			Data  struct{ Result []struct{ Value [2]any } }
		}
		if err = get(ctx, n, "/api/v1/query?query="+url.QueryEscape(query), &response); err != nil {
			continue
		}
		if response.Error != "" {
			return "", errors.New(response.Error)
		}
		if len(response.Data.Result) > 0 {
			return fmt.Sprint(response.Data.Result[0].Value[1]), nil
		}
		return "", nil
	}
	return "", err
}

func get(ctx context.Context, n *local.Server, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Addr+path, http.NoBody)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	return json.NewDecoder(resp.Body).Decode(into)
}

// awaitQuarantine waits until all nodes are reachable and report the named work as quarantined, and
// the query good returns 1. It then checks that at most two nodes have crashed.
func (s *supervised) awaitQuarantine(kind, name, good string) {
	harness.Await(s.t, 60*time.Second, "the cluster to quarantine "+name, func(ctx context.Context) error {
		for _, n := range s.Nodes {
			var status struct {
				Data struct {
					Nodes []struct {
						ID   string
						Role string
						Held []struct{ Kind, Name string } `json:"held_back"`
					}
				}
			}
			if err := get(ctx, n, "/api/v1/cluster", &status); err != nil {
				return err
			}
			for _, node := range status.Data.Nodes {
				if node.Role == "unreachable" || len(node.Held) != 1 || node.Held[0].Kind != kind || !strings.Contains(node.Held[0].Name, name) {
					return fmt.Errorf("%s reports node %s with role %s and quarantined work %v", n.Name, node.ID, node.Role, node.Held)
				}
			}
		}
		v, err := s.query(ctx, good)
		if err == nil && v != "1" {
			err = fmt.Errorf("%s is %q", good, v)
		}
		return err
	})
	for _, n := range s.Nodes {
		harness.WaitReady(s.t, n) // A node reports its status before it is ready.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	require.LessOrEqual(s.t, len(slices.Compact(slices.Sorted(slices.Values(s.crashes)))), 2, "crashes: %v", s.crashes)
	// The first node may restart before its work has moved, and is no second witness. It stops running
	// the work after three crashes.
	require.LessOrEqual(s.t, len(s.crashes), 3+1, "crashes: %v", s.crashes)
}

func configure(t *testing.T, text string) string {
	conf := filepath.Join(t.TempDir(), "prometheus.yml")
	require.NoError(t, os.WriteFile(conf, []byte(text), 0o644))
	return "--config.file=" + conf
}

func TestQueryOfDeath(t *testing.T) {
	s := supervise(t, "panic read deadly_query")
	for _, n := range s.Nodes {
		harness.WaitReady(t, n)
	}
	// Like a load balancer, query retries on the next node at once.
	_, err := s.query(t.Context(), "deadly_query")
	require.ErrorContains(t, err, "request quarantined")
	s.awaitQuarantine("read", "deadly_query", "vector(1)")

	// The error ends with the command that lifts the quarantine.
	_, command, found := strings.Cut(err.Error(), "run: deucalion ")
	require.True(t, found, err)
	run := func(n *local.Server, args ...string) string {
		out, err := exec.CommandContext(t.Context(), os.Getenv("DEUCALION_BIN"), append(args, "--url=http://"+n.Addr)...).CombinedOutput()
		require.NoError(t, err, "%s", out)
		return string(out)
	}
	require.Contains(t, run(s.Nodes[0], "quarantine", "ls"), "deadly_query")
	require.Contains(t, run(s.Nodes[1], strings.Fields(command)...), "deadly_query")
	for _, n := range s.Nodes {
		require.Equal(t, "nothing is quarantined\n", run(n, "quarantine", "ls"))
	}
}

func TestTargetOfDeath(t *testing.T) {
	target := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "a 1") }))
	defer target.Close()
	address := strings.TrimPrefix(target.URL, "http://")
	s := supervise(t, "kill scrape /deadly", configure(t, `global: {scrape_interval: 1s, external_labels: {cluster: a}}
scrape_configs:
- {job_name: bad, metrics_path: /deadly, static_configs: [{targets: ["`+address+`"]}]}
- {job_name: good, static_configs: [{targets: ["`+address+`"]}]}
`))
	s.awaitQuarantine("scrape", "/deadly", `sum(up{job="good"}) - sum(up{job="bad"})`)
	var targets struct {
		Data struct {
			ActiveTargets []struct{ ScrapePool, LastError string }
		}
	}
	// The nodes have only just started.
	harness.Await(t, 10*time.Second, "the targets API to report the quarantine", func(ctx context.Context) error {
		if err := get(ctx, s.Nodes[0], "/api/v1/targets", &targets); err != nil {
			return err
		}
		if len(targets.Data.ActiveTargets) != 2 {
			return fmt.Errorf("%d targets", len(targets.Data.ActiveTargets))
		}
		for _, x := range targets.Data.ActiveTargets {
			if (x.ScrapePool == "bad") != strings.Contains(x.LastError, "request quarantined") {
				return fmt.Errorf("%s: %q", x.ScrapePool, x.LastError)
			}
		}
		return nil
	})
}

func TestRuleOfDeath(t *testing.T) {
	rules := filepath.Join(t.TempDir(), "rules.yml")
	require.NoError(t, os.WriteFile(rules, []byte(`groups:
- name: one
  interval: 1s
  rules:
  - {record: deadly_rule, expr: vector(1)}
  - {record: good_rule, expr: vector(1)}
`), 0o644))
	s := supervise(t, "panic rule deadly_rule", configure(t, "rule_files: ["+rules+"]\n"))
	s.awaitQuarantine("rule", "deadly_rule", "good_rule")
}
