// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package alerts_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	islandTargets = 50
	islandAlerts  = 10 // Number of alerts of each kind.
	islandEvery   = 5 * time.Second
)

// exporter serves the same metrics on every path, so that it can act as many targets. The test
// controls the value of the "trouble" metric.
type exporter struct {
	*fake.Targets
	trouble atomic.Int64
}

func startExporter(t *testing.T) *exporter {
	x := &exporter{}
	x.Targets = fake.ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "always 1\ntrouble %d\n", x.trouble.Load())
	})
	t.Cleanup(x.Close)
	return x
}

// configureIsland writes a configuration with scrape targets and two kinds of alerts, and returns
// the flag that loads it. The Always alerts fire from the start, and the Trouble alerts fire once
// the exporter reports trouble.
func configureIsland(t *testing.T, x *exporter, alertmanager string) (flag string) {
	t.Helper()
	dir := t.TempDir()
	var targets, rules strings.Builder
	for i := range islandTargets {
		fmt.Fprintf(&targets, "  - {targets: ['%s'], labels: {n: '%d', __metrics_path__: '/%d'}}\n", strings.TrimPrefix(x.URL, "http://"), i, i)
	}
	rules.WriteString("groups:\n- name: island\n  rules:\n  - {record: ticks, expr: time()}\n")
	for i := range islandAlerts {
		fmt.Fprintf(&rules, "  - {alert: Always%d, expr: 'max(always{n=\"%d\"}) == 1'}\n", i, i)
		fmt.Fprintf(&rules, "  - {alert: Trouble%d, expr: 'max(trouble{n=\"%d\"}) == 1', for: 5s}\n", i, i)
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "rules.yml"), []byte(rules.String()), 0o644))
	path := filepath.Join(dir, "prometheus.yml")
	require.NoError(t, os.WriteFile(path, fmt.Appendf(nil, `global: {scrape_interval: 5s, scrape_timeout: 4s, evaluation_interval: 5s}
rule_files: [rules.yml]
alerting: {alertmanagers: [{static_configs: [{targets: ['%s']}]}]}
scrape_configs:
- job_name: island
  static_configs:
%s`, alertmanager, targets.String()), 0o644))
	return "--config.file=" + path
}

// TestLostMajority tests island mode, the degraded mode without quorum. It kills two of three
// nodes, and restarts the third during the outage. Alertmanager must send one notification per
// alert, and afterwards every node must have the samples scraped during the outage.
// DEUCALION_DURATION sets the length of the outage (70s by default).
func TestLostMajority(t *testing.T) {
	t.Parallel()
	outage := harness.Duration(t, 70*time.Second)
	am, in := startAlertmanager(t)
	x := startExporter(t)
	c := harness.New(t, configureIsland(t, x, am.Addr))
	awaitFiring(t, in, time.Minute, "Always")

	leader := harness.Leader(t, c)
	survivor := c.Nodes[0]
	if survivor == leader {
		survivor = c.Nodes[1]
	}
	begin := time.Now()
	for _, n := range c.Nodes {
		if n != survivor {
			require.NoError(t, n.Kill())
		}
	}
	cl := survivor.Client()
	defer cl.Close()
	harness.Await(t, 30*time.Second, survivor.Name+" to enter island mode", func(ctx context.Context) error {
		for _, path := range []string{"/-/ready", "/api/v1/cluster", "/api/v1/notifications"} {
			resp, err := cl.Do(ctx, http.MethodGet, path, nil, nil)
			if err != nil {
				return err
			}
			if !strings.Contains(string(resp.Body), "reached no majority since") {
				return fmt.Errorf("%s returned %s", path, resp.Body)
			}
		}
		return nil
	})
	t.Logf("entered island mode after %s", time.Since(begin).Round(time.Second))
	time.Sleep(time.Until(begin.Add(outage / 3)))
	x.trouble.Store(1)
	delay := awaitFiring(t, in, 35*time.Second, "Trouble")
	t.Logf("Trouble alerts notified after %s", delay.Round(100*time.Millisecond))
	requireFresh(t, cl)

	require.NoError(t, survivor.Kill())
	require.NoError(t, survivor.Start())
	restarted := time.Now()
	harness.Await(t, 30*time.Second, "island mode to resume", func(context.Context) error { return checkFresh(t.Context(), cl) })
	t.Logf("resumed island mode after %s", time.Since(restarted).Round(100*time.Millisecond))
	time.Sleep(time.Until(begin.Add(outage)))

	end := time.Now()
	harness.Start(t, c)
	harness.Await(t, time.Minute, "all nodes to have the samples from the outage", func(ctx context.Context) error {
		return checkNoGaps(ctx, c, begin.Add(-10*time.Second), end,
			[2]time.Time{begin.Add(-2 * islandEvery), begin.Add(15*time.Second + 2*islandEvery)},
			[2]time.Time{restarted.Add(-2 * islandEvery), restarted.Add(10*time.Second + islandEvery)})
	})
	t.Logf("merge complete after %s", time.Since(end).Round(100*time.Millisecond))
	harness.Same(t, c)
	time.Sleep(25 * time.Second) // Long enough for a duplicate notification to arrive.
	firing, resolved := count(in)
	for i := range islandAlerts {
		for _, kind := range []string{"Always", "Trouble"} {
			name := kind + strconv.Itoa(i)
			require.Equal(t, 1, firing[name], "%+v", notificationsFor(in, name))
			require.Zero(t, resolved[name], "%+v", notificationsFor(in, name))
		}
	}
}

// awaitFiring waits until Alertmanager has sent notifications for all alerts of a kind, and returns
// how long that took.
func awaitFiring(t *testing.T, in *inbox, within time.Duration, kind string) time.Duration {
	t.Helper()
	start := time.Now()
	harness.Await(t, within, "alerts "+kind, func(context.Context) error {
		firing, _ := count(in)
		for i := range islandAlerts {
			if firing[kind+strconv.Itoa(i)] == 0 {
				return fmt.Errorf("no notification for %s%d", kind, i)
			}
		}
		return nil
	})
	return time.Since(start)
}

// checkFresh returns an error unless the node serves recent samples of all targets, along with the
// island mode warning.
func checkFresh(ctx context.Context, cl *client.Client) error {
	const query = `count(up{job="island"}) and on() (time() - max(timestamp(up{job="island"})) < 7)`
	resp, err := cl.Get(ctx, "/api/v1/query", url.Values{"query": {query}, "consistency": {"local"}})
	if err != nil {
		return err
	}
	if body := string(resp.Body); !strings.Contains(body, `"50"`) || !strings.Contains(body, "reached no majority since") {
		return errors.New(body)
	}
	return nil
}

func requireFresh(t *testing.T, cl *client.Client) {
	t.Helper()
	harness.Await(t, 10*time.Second, "fresh query results", func(ctx context.Context) error { return checkFresh(ctx, cl) })
}

// checkNoGaps returns an error unless every node has a sample of each target for every scrape
// interval from begin to end. Gaps within pauses are allowed.
func checkNoGaps(ctx context.Context, c *local.Cluster, begin, end time.Time, pauses ...[2]time.Time) error {
	for _, n := range c.Nodes {
		cl := n.Client()
		defer cl.Close()
		var data struct {
			Result []struct {
				Metric map[string]string
				Values [][2]any
			}
		}
		query := fmt.Sprintf(`up{job="island"}[%ds]`, int(end.Sub(begin).Seconds()))
		if err := cl.Data(ctx, "/api/v1/query", url.Values{"query": {query}, "time": {strconv.FormatInt(end.Unix(), 10)}}, &data); err != nil {
			return fmt.Errorf("%s: %w", n.Name, err)
		}
		if len(data.Result) != islandTargets {
			return fmt.Errorf("%s has %d targets", n.Name, len(data.Result))
		}
		for _, target := range data.Result {
			last := begin
			for _, v := range target.Values {
				at := time.UnixMilli(int64(v[0].(float64) * 1000))
				paused := slices.ContainsFunc(pauses, func(p [2]time.Time) bool { return !last.Before(p[0]) && !at.After(p[1]) })
				if gap := at.Sub(last); gap > islandEvery*3/2 && !paused {
					return fmt.Errorf("%s: target %s has no sample for %s before %s", n.Name, target.Metric["n"], gap, at.Format(time.TimeOnly))
				}
				last = at
			}
			if end.Sub(last) > islandEvery*3/2 {
				return fmt.Errorf("%s: target %s has no sample after %s", n.Name, target.Metric["n"], last.Format(time.TimeOnly))
			}
		}
	}
	return nil
}
