// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package upgrade_test

import (
	"context"
	"fmt"
	"math"
	"net/http"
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

// TestRecordedJobs starts the nodes of jobsRelease with the same jobs. Neither job may lose a
// scrape any more, although the upgrade is not confirmed.
func TestRecordedJobs(t *testing.T) {
	t.Parallel()
	c := prepareTwoJobs(t)
	unpackCluster(t, jobsRelease, c.Cluster)
	harness.Start(t, c.Cluster)
	want := recorded(t, jobsRelease).Data
	for _, n := range c.Nodes {
		require.Empty(t, client.Diff(want, untilEndOf(want, harness.ReadAll(t, n)), 10), n.Name)
	}

	// A scrape may be dropped while its target moves to another node, so the period can be repeated.
	harness.Await(t, deadline, "a period in which every scrape is stored", func(context.Context) error {
		began, first := time.Now().UnixMilli(), c.requests.Load()+1
		time.Sleep(9 * time.Second) // Two intervals of the slower job.
		last := c.requests.Load()
		time.Sleep(2 * time.Second)
		// The timestamp of a scrape precedes its request by up to the timeout.
		return checkRequestsStored(between(harness.ReadAll(t, c.Nodes[0]), began-base-4000, endOfTime), first, last)
	})
	requireHeldLevel(t, c.Nodes...)
}

// checkRequestsStored returns an error unless both metrics of each target have several samples, and
// each request from first to last has left one.
func checkRequestsStored(data client.Data, first, last int64) error {
	stored, series := map[int64]bool{}, 0
	for key, samples := range data {
		isScraped := strings.Contains(key, `"cheap"`) || strings.Contains(key, `"expensive"`)
		if !isScraped || len(samples) < 2 {
			continue
		}
		series++
		for _, x := range samples {
			stored[int64(math.Float64frombits(x.Bits))] = true
		}
	}
	if series != 2*jobsTargets {
		return fmt.Errorf("%d of %d series have several samples", series, 2*jobsTargets)
	}
	for request := first; request <= last; request++ {
		if !stored[request] {
			return fmt.Errorf("request %d of %d to %d has left no sample", request, first, last)
		}
	}
	return nil
}
