// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package compose_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/ledger"
)

// probes is the number of frequently scraped targets. It is high enough for every node to own some.
const probes = 12

const probeJob = `- job_name: probe
  scrape_interval: 2s
  params: {"collect[]": [time]}
  static_configs:
`

// Steady fires throughout a test. Each sample of "marker" raises another alert.
const rules = `groups:
- name: workload
  interval: 1s
  rules:
  - {alert: Steady, expr: vector(1), for: 3s, labels: {step: all}}
  - {alert: Marker, expr: "last_over_time(marker[1h])"}
`

// addWorkloadConfig adds the probe job and the rules to the prometheus.yml in a directory.
func addWorkloadConfig(t *testing.T, p *project, dir string) {
	t.Helper()
	job := probeJob
	for i := range probes {
		job += fmt.Sprintf("  - {targets: ['node-exporter:9100'], labels: {instance: probe%d}}\n", i)
	}
	config := strings.NewReplacer(
		"\nrule_files:\n", "\nrule_files:\n- workload.yml\n",
		"\nscrape_configs:\n", "\nscrape_configs:\n"+job,
	).Replace(p.read(t, dir+"/prometheus.yml"))
	p.write(t, dir+"/prometheus.yml", config)
	p.write(t, dir+"/workload.yml", rules)
}

// workload writes through HAProxy, and tracks the alerts that must keep firing.
type workload struct {
	*cluster
	ledger  *ledger.Ledger
	writers *ledger.Writers
	began   time.Time         // When the alert Steady had reached Alertmanager.
	firing  map[string]string // Start time of each alert in Alertmanager, by its label "step".
}

// startWorkload waits for a started cluster, and returns once writes, scrapes and alerts work.
func startWorkload(t *testing.T, c *cluster) *workload {
	t.Helper()
	c.awaitLeader(t)
	w := &workload{cluster: c, ledger: ledger.New("containers"), firing: map[string]string{}}
	w.writers = w.ledger.StartWriters(ledger.Load{
		Targets: []*client.Client{c.writer}, Balancer: c.writer.URL,
		Writers: 2, Series: 5, Samples: 2, Interval: 100 * time.Millisecond,
	})
	t.Cleanup(w.writers.Stop)
	w.awaitAlert(t, "all")
	w.began = time.Now()
	w.requireService(t, "start")
	return w
}

// requireService checks that, from now on, a write is acknowledged, a new alert is delivered and
// every probe is scraped, and that the earlier alerts still fire. step must be unique in a test.
func (w *workload) requireService(t *testing.T, step string) {
	t.Helper()
	since := time.Now()
	var acked time.Time
	await(t, "an acknowledged write", func(context.Context) error {
		var ok bool
		acked, ok = w.ledger.AckedSince(since)
		if !ok {
			return fmt.Errorf("no acknowledgment; %s", w.ledger.Summary())
		}
		return nil
	})

	await(t, "the write that raises an alert", func(ctx context.Context) error {
		return w.writer.Write(ctx, []prompb.TimeSeries{{
			Labels:  client.Labels("__name__", "marker", "step", step),
			Samples: []prompb.Sample{{Timestamp: time.Now().UnixMilli(), Value: 1}},
		}})
	})
	w.awaitAlert(t, step)
	alerted := time.Now()

	// node_exporter reports its clock, so a higher value proves a later scrape.
	w.awaitValue(t, fmt.Sprintf(`count(node_time_seconds{job="probe"} > %s)`, client.Seconds(since.UnixMilli())), probes)
	t.Logf("%s: write after %.1f s, alert after %.1f s, all scrapes after %.1f s",
		step, acked.Sub(since).Seconds(), alerted.Sub(since).Seconds(), time.Since(since).Seconds())
}

// awaitAlert waits until Alertmanager has the alert of a step. The alerts of earlier steps must
// still be there with the same start time, which changes if an alert resolves and fires again.
func (w *workload) awaitAlert(t *testing.T, step string) {
	t.Helper()
	await(t, fmt.Sprintf("the alert %q in Alertmanager", step), func(ctx context.Context) error {
		resp, err := w.alertmanager.Get(ctx, "/api/v2/alerts", nil)
		if err != nil {
			return err
		}
		var alerts []struct {
			Labels   map[string]string `json:"labels"`
			StartsAt string            `json:"startsAt"`
		}
		require.NoError(t, json.Unmarshal(resp.Body, &alerts))
		firing := map[string]string{}
		for _, alert := range alerts {
			firing[alert.Labels["step"]] = alert.StartsAt
		}
		for earlier, start := range w.firing {
			require.Equal(t, start, firing[earlier], "the alert %q stopped firing", earlier)
		}
		if firing[step] == "" {
			return fmt.Errorf("firing: %v", firing)
		}
		w.firing[step] = firing[step]
		return nil
	})
}

// requireAlertStateKept checks that the alert Steady has not started its "for" period again.
func (w *workload) requireAlertStateKept(t *testing.T) {
	t.Helper()
	pending := read(t, w.reader, w.began.UnixMilli(),
		&prompb.LabelMatcher{Name: "alertname", Value: "Steady"},
		&prompb.LabelMatcher{Name: "alertstate", Value: "pending"})
	for _, samples := range pending {
		for _, sample := range samples {
			require.True(t, math.IsNaN(math.Float64frombits(sample.Bits)), "the alert was pending again: %s", sample)
		}
	}
}

// requireSamples checks that every node has all acknowledged samples, and none that was not sent.
func (w *workload) requireSamples(t *testing.T) {
	t.Helper()
	w.awaitLeader(t)
	w.writers.Pause()
	defer w.writers.Resume()
	t.Log(w.ledger.Summary())
	harness.CheckSamples(t, w.ledger, slices.Collect(maps.Values(w.nodes)))
}

// read returns the samples since a time in milliseconds. It retries errors, but not wrong data.
func read(t *testing.T, cl *client.Client, since int64, matchers ...*prompb.LabelMatcher) (data client.Data) {
	t.Helper()
	await(t, "a remote read from "+cl.URL, func(ctx context.Context) (err error) {
		data, err = cl.Read(ctx, since, time.Now().Add(time.Minute).UnixMilli(), matchers...)
		return err
	})
	return data
}

// finish runs the checks that end every test.
func (w *workload) finish(t *testing.T) {
	t.Helper()
	w.requireService(t, "end")
	w.requireSamples(t)
	w.writers.Stop()
	// The shipped jobs have scraped the three nodes, HAProxy, node_exporter and Alertmanager.
	w.awaitValue(t, `sum(max_over_time(up{job!~"probe|grafana"}[1h]))`, 6)
	w.awaitHealthy(t)
	for _, node := range nodes {
		require.Equal(t, "0", w.inspect(t, node, ".RestartCount"), "%s crashed and was restarted", node)
	}
}
