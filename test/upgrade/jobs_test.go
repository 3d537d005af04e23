// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// jobsRelease holds three nodes of 0.7.0 (log format level 19), on which two jobs scraped the same
// targets. At that level, the jobs compete for each interval of a target.
const jobsRelease = "testdata/v0.7/jobs"

const jobsTargets = 6

// twoJobs is a cluster whose two jobs scrape the same targets, and keep different metrics.
type twoJobs struct {
	*local.Cluster
	requests atomic.Int64 // Each response has the number of its request as the value of both metrics.
}

func prepareTwoJobs(t *testing.T) *twoJobs {
	c := &twoJobs{}
	targets := fake.ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, "cheap %[1]d\nexpensive %[1]d\n", c.requests.Add(1))
	})
	t.Cleanup(targets.Close)
	job := func(metric, interval string) string {
		settings := fmt.Sprintf("job_name: %[1]s, scrape_interval: %[2]s, relabel_configs: [{target_label: job, replacement: app}], "+
			"metric_relabel_configs: [{source_labels: [__name__], regex: %[1]s, action: keep}]", metric, interval)
		return strings.Replace(targets.ScrapeConfig("app", jobsTargets), "job_name: app", settings, 1)
	}
	c.Cluster = prepareCluster(t, 3, []string{longRetention}, fmt.Sprintf("scrape_configs: [%s, %s]\n", job("cheap", "1s"), job("expensive", "4s")))
	return c
}

// TestRecordedJobs starts the nodes of jobsRelease with the same jobs.
func TestRecordedJobs(t *testing.T) {
	t.Parallel()
	c := prepareTwoJobs(t)
	unpackCluster(t, jobsRelease, c.Cluster)
	harness.Start(t, c.Cluster)
	want := recorded(t, jobsRelease).Data
	for _, n := range c.Nodes {
		require.Empty(t, client.Diff(want, untilEndOf(want, harness.ReadAll(t, n)), 10), n.Name)
	}
}
