// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/proto"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// page holds two responses of a target: a good one, and a bad one that makes Prometheus panic.
type page struct{ kind, good, bad string }

const (
	text        = "text/plain; version=0.0.4"
	openMetrics = "application/openmetrics-text; version=1.0.0; charset=utf-8"
	protobuf    = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
)

func delimited(t *testing.T, metrics map[string]string) string {
	t.Helper()
	var out strings.Builder
	for _, name := range []string{"early", "job_info", "late"} {
		if value, ok := metrics[name]; ok {
			_, err := protodelim.MarshalTo(&out, &dto.MetricFamily{Name: proto.String(name), Type: dto.MetricType_GAUGE.Enum(), Metric: []*dto.Metric{{
				Label: []*dto.LabelPair{{Name: proto.String("args"), Value: proto.String(value)}}, Gauge: &dto.Gauge{Value: proto.Float64(1)},
			}}})
			require.NoError(t, err)
		}
	}
	return out.String()
}

// A scrape that panics fails like any other scrape, with an explanation. None of its samples are
// stored, its series are marked stale, and the target recovers once its response is valid again.
// Other targets are not affected.
func TestScrapePanicIsRecovered(t *testing.T) {
	large := strings.Repeat("x", 17_000_000)
	lines := strings.Repeat("some text, \\n and a quote \\\" in it\n", 500_000)
	pages := map[string]page{
		"text":       {text, "early 1\nlate 1\n", "early 1\njob_info{args=\"" + large + "\"} 1\nlate 1\n"},
		"lines":      {text, "early 1\nlate 1\n", "early 1\njob_info{args=\"" + lines + "\"} 1\nlate 1\n"},
		"open":       {openMetrics, "early 1\nlate 1\n# EOF\n", "early 1\njob_info{args=\"" + large + "\"} 1\nlate 1\n# EOF\n"},
		"exemplar":   {openMetrics, "early 1\nlate 1\n# EOF\n", "early 1\n# TYPE job_info counter\njob_info_total 1 # {args=\"" + large + "\"} 1\nlate 1\n# EOF\n"},
		"protobuf":   {protobuf, delimited(t, map[string]string{"early": "a", "late": "a"}), delimited(t, map[string]string{"early": "a", "job_info": large, "late": "a"})},
		"relabelled": {text, "early 1\nlate 1\n", "early 1\njob_info{args=\"" + large[:9_000_000] + "\"} 1\nlate 1\n"},
	}
	if raceDetector() {
		pages = map[string]page{"text": pages["text"]}
	}
	pages["injected"] = page{text, "early 1\nlate 1\n", "early 1\ninjected 1\nlate 1\n"}
	var serveBad atomic.Bool
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		p, ok := pages[r.URL.Path[1:]]
		if !ok {
			fmt.Fprintln(w, "healthy 1")
			return
		}
		w.Header().Set("Content-Type", p.kind)
		body := p.good
		if serveBad.Load() {
			body = p.bad
		}
		_, _ = w.Write([]byte(body))
	}))
	t.Cleanup(s.Close)
	yaml := "global: {scrape_interval: 3s, scrape_timeout: 3s}\nscrape_configs:\n"
	for name := range pages {
		yaml += fmt.Sprintf("- {job_name: %s, metrics_path: /%s, static_configs: [{targets: ['%s']}]", name, name, s.Listener.Addr())
		if name == "relabelled" {
			yaml += ", metric_relabel_configs: [{source_labels: [args, args], separator: '', target_label: args}]"
		}
		yaml += "}\n"
	}
	yaml += fmt.Sprintf("- {job_name: good, static_configs: [{targets: ['%s']}]}\n", s.Listener.Addr())
	yaml += fmt.Sprintf("- {job_name: found, static_configs: [{targets: ['%s'], labels: {team: %s}}]}\n", s.Listener.Addr(), large)

	n := startSingleNode(t, "")
	_, err := n.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	require.NoError(t, err)
	n.configure(t, yaml)
	n.awaitHealth(t, len(pages)+2, func(job string) bool { return job != "found" })
	serveBad.Store(true)
	n.awaitHealth(t, len(pages)+2, func(job string) bool { return job == "good" })
	reasons := map[string]string{"injected": "the scrape panicked: injected", "found": `label team of service discovery is too large \(17000000 bytes`}
	for job := range pages {
		if job == "protobuf" { // Only the text formats yield the name.
			reasons[job] = `labels are too large \(limit: 1048576`
		}
		reasons[job] = cmp.Or(reasons[job], `labels are too large \(metric: job_info.*limit: 1048576`)
	}
	require.Eventually(t, func() bool { // On a slow machine, some scrapes time out before they panic.
		for job, targets := range n.Pools().TargetsActive() {
			if err := targets[0].LastError(); err != nil && regexp.MustCompile(reasons[job]).MatchString(err.Error()) {
				delete(reasons, job)
			}
		}
		return len(reasons) == 0
	}, time.Minute, 20*time.Millisecond, "%v", reasons)
	serveBad.Store(false)
	// A target's health is updated before its samples are committed.
	require.Eventually(t, func() bool {
		for job := range pages {
			if !strings.Contains(n.values(t, "late", job), "stale 1 ") {
				return false
			}
		}
		return true
	}, testnode.Timeout, 20*time.Millisecond)

	require.NoError(t, n.Stop(t.Context()))
	for job := range pages {
		require.Regexp(t, "^(1 )+(0 )+(1 )+$", n.values(t, "up", job), job)
		require.Regexp(t, "^(1 )+(stale )+(1 )+$", n.values(t, "late", job), job)
		require.NotContains(t, n.values(t, "scrape_samples_scraped", job), "stale", job)
		require.Empty(t, n.values(t, "job_info", job), job)
	}
	require.Regexp(t, "^(1 )+$", n.values(t, "up", "good"))
	require.Equal(t, n.values(t, "up", "good"), n.values(t, "healthy", "good"))
}

// An endless response from a target or from service discovery causes an error, and the node keeps
// running.
func TestEndlessResponses(t *testing.T) {
	// The limit for service discovery is derived from this.
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(256 << 20))
	var sdBytes atomic.Int64
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/sd" {
			w.Header().Set("Content-Type", "application/json")
		}
		blanks := []byte(strings.Repeat(" ", 1<<16))
		for {
			n, err := w.Write(blanks)
			if err != nil {
				return
			}
			if r.URL.Path == "/sd" {
				sdBytes.Add(int64(n))
			}
		}
	}))
	defer s.Close()
	n := startSingleNode(t, fmt.Sprintf(`
global: {scrape_interval: 1s, scrape_timeout: 1s}
scrape_configs:
- {job_name: endless, body_size_limit: 1GB, static_configs: [{targets: ['%s']}]}
- {job_name: found, http_sd_configs: [{url: '%s/sd', refresh_interval: 1h}]}
`, s.Listener.Addr(), s.URL), func(o *scrape.Options) { o.Memory = testnode.MemoryPolicy(24 << 20) })
	n.awaitHealth(t, 1, func(string) bool { return false })
	require.ErrorContains(t, n.Pools().TargetsActive()["endless"][0].LastError(), "not enough memory for this scrape")
	require.Eventually(t, func() bool { return sdBytes.Load() > 0 }, testnode.Timeout, 10*time.Millisecond)
	require.Eventually(t, func() bool { return n.metric(t, "prometheus_sd_http_failures_total") > 0 }, testnode.Timeout, 10*time.Millisecond)
}
