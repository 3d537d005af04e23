// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package overload_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/cgroup"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	targetCount     = 100
	seriesPerTarget = 1000
	// interval is the scrape interval and the evaluation interval.
	interval = 5 * time.Second
	// requestTimeout is how long a user waits for a small query.
	requestTimeout = 10 * time.Second
	watchdog       = "Watchdog"
)

const rules = `groups:
- name: alerts
  rules: [{alert: ` + watchdog + `, expr: vector(1)}]
- name: rates
  rules:
  - {record: 'code:p0:rate1m', expr: 'sum by (code) (rate(http_requests_total{path="/p0"}[1m]))'}
  - {record: 'code:p1:rate1m', expr: 'sum by (code) (rate(http_requests_total{path="/p1"}[1m]))'}
  - {record: 'job:up:sum', expr: 'sum by (job) (up)'}
`

// side is the cluster or Prometheus, with an Alertmanager of its own.
type side struct {
	name       string
	servers    []*local.Server
	clients    []*client.Client
	groups     []*cgroup.Group // One per server.
	alerts     *fake.Alertmanager
	configFile string
}

// newSide returns a side without servers, and the flags for its servers.
func newSide(t *testing.T, name string) (_ *side, flags []string) {
	s := &side{name: name, alerts: fake.NewAlertmanager(), configFile: filepath.Join(t.TempDir(), "prometheus.yml")}
	t.Cleanup(s.alerts.Close)
	require.NoError(t, os.WriteFile(filepath.Join(filepath.Dir(s.configFile), "rules.yml"), []byte(rules), 0o644))
	s.configure(t, "")
	// With this resend delay, every evaluation sends the alert.
	return s, []string{"--rules.alert.resend-delay=1s", "--scrape.discovery-reload-interval=1s", "--web.enable-remote-write-receiver"}
}

func (s *side) configure(t *testing.T, scrapeConfig string) {
	config := fmt.Sprintf("global: {scrape_interval: %s, evaluation_interval: %[1]s}\nrule_files: [rules.yml]\nalerting: %s\nscrape_configs: [%s]\n",
		interval, s.alerts.Config(), scrapeConfig)
	require.NoError(t, os.WriteFile(s.configFile, []byte(config), 0o644))
}

// start starts each server in a cgroup of its own.
func (s *side) start(t *testing.T, millicores int, servers ...*local.Server) {
	s.servers, s.clients = servers, harness.Clients(t, servers)
	for _, server := range servers {
		g, err := cgroup.WithCPU(millicores)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, errors.Join(g.SetCPU(1000), server.Kill(), g.Remove())) })
		s.groups = append(s.groups, g)
		server.Wrap(g.Command()...)
		require.NoError(t, server.Start())
	}
}

// checkAvailable returns an error unless every server is ready, is not an island, accepts a write
// and responds to a query at the default consistency level.
func (s *side) checkAvailable(ctx context.Context) error {
	for i, server := range s.servers {
		if exited, err := server.Process().Exited(); exited {
			return fmt.Errorf("%s: %w: %v", server.Name, local.ErrExited, err)
		}
		if err := checkServer(ctx, s.clients[i], server.Name); err != nil {
			return fmt.Errorf("%s: %w", server.Name, err)
		}
	}
	return nil
}

func checkServer(ctx context.Context, c *client.Client, name string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := c.Get(ctx, "/-/ready", nil)
	if err == nil {
		err = resp.Err()
	}
	if err != nil {
		return fmt.Errorf("not ready: %w", err)
	}
	m, err := c.Metrics(ctx)
	if err != nil {
		return err
	}
	if m.Sum("deucalion_island") != 0 {
		return errors.New("in island mode")
	}
	probe := prompb.TimeSeries{
		Labels:  client.Labels("__name__", "probe", "server", name),
		Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
	}
	if err := c.Write(ctx, []prompb.TimeSeries{probe}); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	_, err = c.Query(ctx, "count(up)", time.Now().UnixMilli())
	return err
}

// checkWork returns an error unless all targets have been scraped, the rules have been evaluated and
// the alert has been sent after a time.
func (s *side) checkWork(ctx context.Context, after time.Time) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	seconds := client.Seconds(after.UnixMilli())
	return errors.Join(
		s.clients[0].Expect(ctx, "count(timestamp(up) > "+seconds+" and up == 1)", targetCount),
		s.clients[0].Expect(ctx, "count(min(timestamp(job:up:sum)) > "+seconds+")", 1),
		s.alerts.CheckReceived(watchdog, after),
	)
}

// awaitHealthy waits for a period in which the side is available at every check and does all its
// work. It returns the start of that period, which must be before the deadline.
func (s *side) awaitHealthy(ctx context.Context, deadline time.Time) (time.Time, error) {
	// maxPeriod restarts a period in which some work is missing, so that it cannot be endless.
	const maxPeriod = 4 * interval
	// Checks are rare because they use up the quota.
	for since := time.Now(); ; time.Sleep(time.Second) {
		err := s.checkAvailable(ctx)
		if errors.Is(err, local.ErrExited) {
			return since, err
		}
		if err == nil {
			if err = s.checkWork(ctx, since); err == nil {
				return since, nil
			}
			if time.Since(since) < maxPeriod {
				continue
			}
		}
		if since = time.Now(); since.After(deadline) {
			return since, err
		}
	}
}

// runPanels sends the range queries of dashboard panels in a loop until ctx is done. It returns the
// numbers of responses and of failures, and the first error.
func (s *side) runPanels(ctx context.Context, panels int) (served, failed int64, first error) {
	const query = `topk(5, sum by (instance, code) (rate(http_requests_total{path="/p0"}[1m])))`
	var (
		all      sync.WaitGroup
		ok, errs atomic.Int64
	)
	for i := range panels {
		all.Go(func() {
			for ctx.Err() == nil {
				now := time.Now()
				_, err := s.clients[i%len(s.clients)].QueryRange(ctx, query, now.Add(-5*time.Minute).UnixMilli(), now.UnixMilli(), "5")
				if err == nil {
					ok.Add(1)
				} else if ctx.Err() == nil {
					if errs.Add(1) == 1 {
						first = err
					}
					time.Sleep(time.Second)
				}
			}
		})
	}
	all.Wait()
	return ok.Load(), errs.Load(), first
}
