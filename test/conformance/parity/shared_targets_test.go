// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const (
	// sharedJob is the job label of the shared targets.
	sharedJob = "shared"
	// sharedPods is so high that some pod has its two jobs on different nodes.
	sharedPods = 12
)

// sharedIntervals has the interval of each job, which keeps only the metric of its own name.
var sharedIntervals = map[string]time.Duration{"frequent": interval, "rare": 2 * interval}

// sharedTargets are scraped by two jobs with the same URL and labels. The Prometheus Operator
// generates such jobs from two endpoints of one ServiceMonitor. Each sample has the number of its
// job's scrape as its value.
type sharedTargets struct{ *fake.Targets }

func startSharedTargets(t *testing.T) sharedTargets {
	var mu sync.Mutex
	scrapes := map[string]int{}
	targets := fake.ServeTargets(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		key := r.Host + r.Header.Get("X-Job")
		scrapes[key]++
		_, _ = fmt.Fprintf(w, "frequent %d\nrare %[1]d\n", scrapes[key]) // A failure leaves a gap.
	})
	t.Cleanup(targets.Close)
	return sharedTargets{targets}
}

func (ts sharedTargets) scrapeConfigs() (yaml string) {
	var pods []string
	for i := range sharedPods {
		pods = append(pods, fmt.Sprintf("'pod-%d.test:80'", i))
	}
	for name, every := range sharedIntervals {
		yaml += fmt.Sprintf(`
- job_name: %s
  scrape_interval: %s
  proxy_url: %s
  static_configs: [{targets: [%s], labels: {job: %s}}]
  http_headers: {X-Job: {values: [%[1]s]}}
  metric_relabel_configs: [{action: keep, source_labels: [__name__], regex: %[1]s}]
`, name, every, ts.URL, strings.Join(pods, ", "), sharedJob)
	}
	return yaml
}

// checkSharedTargets asserts that each job has stored consecutive scrapes of every pod.
func checkSharedTargets(t *testing.T, s *side) {
	cl := harness.Clients(t, s.servers)[0]
	for name := range sharedIntervals {
		const complete = "count(count_over_time(%[1]s[%[2]s]) >= 3 == 1 + max_over_time(%[1]s[%[2]s]) - min_over_time(%[1]s[%[2]s]))"
		err := cl.Expect(t.Context(), fmt.Sprintf(complete, name, steps*interval), sharedPods)
		assert.NoError(t, err, "pods for which %s has all scrapes of the job %s", s.name, name)
	}
}
