// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package overload_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/cgroup"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	backgroundMillicores = 200
	droppedPerJob        = 100
)

// background is a cluster with one job per target. Half of the jobs read files in one directory, and
// the others fetch those files over HTTP.
type background struct {
	*side
	nodes   *local.Cluster
	dir     string
	targets *fake.Targets
	files   *httptest.Server
}

// TestBackgroundWork gives the nodes more discovery and reloads than their CPU quota can handle. That
// must cost no election, scrape or rule evaluation.
func TestBackgroundWork(t *testing.T) {
	g, err := cgroup.WithCPU(backgroundMillicores)
	if err != nil {
		t.Skipf("cannot create a cgroup with a CPU quota, which needs root or a delegated cpu controller: %v", err)
	}
	require.NoError(t, g.Remove())
	b := newBackground(t)
	t.Run("discovery", func(t *testing.T) {
		b.configureJobs(t, "2s", 0)
		b.reload(t)
		b.disturb(t, func(step int) { b.writeTargets(t, step, "") })
		b.writeTargets(t, 0, "last") // The refreshes over HTTP still exceed the quota.
		harness.Await(t, 2*time.Minute, "the last change of every job", func(ctx context.Context) error {
			return b.clients[0].Expect(ctx, `count(up{version="last"})`, targetCount)
		})
	})
	t.Run("reloads", func(t *testing.T) {
		b.disturb(t, func(step int) {
			b.writeRules(t, step)
			b.configureJobs(t, "1m", step)
			b.reload(t)
		})
		assert.Greater(t, harness.Metrics(t, harness.Leader(t, b.nodes)).Sum("prometheus_rule_group_rules"), float64(manyRules))
	})
}

func newBackground(t *testing.T) *background {
	s, flags := newSide(t, "the cluster")
	b := &background{side: s, dir: t.TempDir(), targets: fake.NewTargets(10)}
	b.files = httptest.NewServer(http.FileServer(http.Dir(b.dir)))
	t.Cleanup(b.files.Close)
	t.Cleanup(b.targets.Close)
	b.writeTargets(t, 0, "")
	b.configureJobs(t, "1m", 0)
	b.writeRules(t, 0)
	b.nodes = harness.Prepare(t, local.ClusterOptions{Flags: append(flags, "--config.file="+s.configFile)})
	s.start(t, 1000, b.nodes.Nodes...)
	_, err := s.awaitHealthy(t.Context(), time.Now().Add(2*time.Minute))
	require.NoError(t, err)
	for _, g := range s.groups {
		require.NoError(t, g.SetCPU(backgroundMillicores))
	}
	return b
}

// disturb calls step once per second, and checks that the cluster does all its work meanwhile.
func (b *background) disturb(t *testing.T, step func(int)) {
	term, begin := harness.Term(t, b.nodes), time.Now()
	for i := 1; time.Since(begin) < disturbanceTime; i++ {
		step(i)
		time.Sleep(time.Second)
		require.NoError(t, b.checkAvailable(t.Context()))
	}
	assert.Equal(t, term, harness.Term(t, b.nodes), "there was an election")
	assert.LessOrEqual(t, b.alerts.LongestGap(watchdog, begin, time.Now()), 2*interval, "longest time without an alert")
	// A late scrape at the edge can fall outside of the period.
	want := int(disturbanceTime/interval) - 1
	period := fmt.Sprintf("[%s] @ %s", disturbanceTime, client.Seconds(begin.Add(disturbanceTime).UnixMilli()))
	harness.Await(t, recoveryTime, "the scrapes of the period", func(ctx context.Context) error {
		return b.clients[0].Expect(ctx, fmt.Sprintf("count(sum by (job) (sum_over_time(up%s)) >= %d)", period, want), targetCount)
	})
	assert.NoError(t, b.clients[0].Expect(t.Context(), fmt.Sprintf("count(count_over_time(ALERTS%s) > %d)", period, want), 1))
}

func (b *background) reload(t *testing.T) {
	for _, s := range b.servers {
		require.NoError(t, s.Reload())
	}
}

// configureJobs writes the jobs. Another step changes all of them, but none of their targets.
func (b *background) configureJobs(t *testing.T, refresh string, step int) {
	config := fmt.Sprintf("global: {scrape_interval: %s, evaluation_interval: %[1]s, keep_dropped_targets: %d}\n"+
		"rule_files: ['*rules.yml']\nalerting: %s\nscrape_configs:\n", interval, droppedPerJob+step, b.alerts.Config())
	for job := range targetCount {
		source := fmt.Sprintf("file_sd_configs: [{files: ['%s/%d.json']}]", b.dir, job)
		if job%2 == 1 {
			source = fmt.Sprintf("http_sd_configs: [{url: '%s/%d.json', refresh_interval: %s}]", b.files.URL, job, refresh)
		}
		config += fmt.Sprintf("- {job_name: j%d, proxy_url: %q, %s, relabel_configs: [{source_labels: [__address__], regex: 'app.*', action: keep}]}\n",
			job, b.targets.URL, source)
	}
	replaceFile(t, b.configFile, config)
}

// writeTargets changes all dropped targets with each step. version is a label of the active ones.
func (b *background) writeTargets(t *testing.T, step int, version string) {
	var text strings.Builder
	fmt.Fprintf(&text, `[{"targets": ["app.test:80"], "labels": {"version": %q}}`, version)
	for i := range droppedPerJob {
		fmt.Fprintf(&text, `, {"targets": ["pod-%d.test:80"], "labels": {"__meta_step": "%d"`, i, step)
		for label := range 25 {
			fmt.Fprintf(&text, `, "__meta_pod_label_%d": "value-%[1]d-%d"`, label, i)
		}
		text.WriteString("}}")
	}
	text.WriteString("]")
	for job := range targetCount {
		replaceFile(t, filepath.Join(b.dir, fmt.Sprint(job, ".json")), text.String())
	}
}

const manyRules = 5000

// writeRules changes only a comment with each step, because nodes that read different rules would
// transfer the leadership. The interval is long, so that only the reload takes CPU time.
func (b *background) writeRules(t *testing.T, step int) {
	var text strings.Builder
	fmt.Fprintf(&text, "# %d\ngroups:\n", step)
	for i := range manyRules {
		if i%10 == 0 {
			fmt.Fprintf(&text, "- name: g%d\n  interval: 1h\n  rules:\n", i)
		}
		fmt.Fprintf(&text, "  - {alert: A%d, expr: 'sum(rate(errors_total[5m])) > 1', annotations: {summary: '{{ $value }}'}}\n", i)
	}
	replaceFile(t, filepath.Join(filepath.Dir(b.configFile), "many-rules.yml"), text.String())
}

func replaceFile(t *testing.T, path, content string) {
	require.NoError(t, os.WriteFile(path+".tmp", []byte(content), 0o644))
	require.NoError(t, os.Rename(path+".tmp", path))
}
