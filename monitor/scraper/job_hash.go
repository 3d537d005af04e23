// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"encoding/binary"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/internal/drift"
)

// Nodes of version 0.3.0 compare their jobs through these peer endpoints.
const (
	// jobsPath serves pairs of jobKey and hashJob for a node's jobs.
	jobsPath = "/scrape/jobs"
	// seriesPath serves the label hashes of the movable targets that a node does not decline.
	seriesPath = "/scrape/series"
)

// jobKey identifies a job. In a set of declined keys, it stands for all targets of the job.
func jobKey(job string) uint64 { return xxhash.Sum64String(job) }

// hashJob returns a hash of the settings that determine which samples the scrapes of a job store.
// It omits the settings that may differ between nodes: service discovery, credentials, TLS, proxies,
// timeouts, and body_size_limit, which depends on the node's memory. Nodes of different versions
// compare their hashes, so the encoding must not change.
func hashJob(c *config.ScrapeConfig) uint64 {
	isSet := func(b *bool) bool { return b != nil && *b }
	return xxhash.Sum64String(fmt.Sprintln(
		fmt.Sprintf("%q %q %q", c.Scheme, c.MetricsPath, c.Params.Encode()), int64(c.ScrapeInterval),
		drift.HashRelabeling(c.RelabelConfigs), drift.HashRelabeling(c.MetricRelabelConfigs),
		c.HonorLabels, c.HonorTimestamps, c.TrackTimestampsStaleness,
		c.SampleLimit, c.TargetLimit, c.LabelLimit, c.LabelNameLengthLimit, c.LabelValueLengthLimit,
		c.NativeHistogramBucketLimit, c.NativeHistogramMinBucketFactor,
		isSet(c.ScrapeNativeHistograms), isSet(c.AlwaysScrapeClassicHistograms), isSet(c.ConvertClassicHistogramsToNHCB),
	))
}

// agreedHash returns the hash of a job in agreed.Jobs. It adds settings that hashJob cannot gain. The
// encoding must not change.
func agreedHash(c *config.ScrapeConfig) string {
	return strconv.FormatUint(xxhash.Sum64String(fmt.Sprintln(
		hashJob(c), c.MetricNameValidationScheme == model.LegacyValidation, c.MetricNameEscapingScheme, c.ScrapeFallbackProtocol,
		c.ExtraScrapeMetrics != nil && *c.ExtraScrapeMetrics,
	)), 16)
}

// jobList is the immutable list of this node's jobs.
type jobList struct {
	pairs []uint64 // The jobKey and the hashJob of each job, sorted by name.
	hash  string   // The hash of pairs. Empty before the first configuration.
}

func newJobList(configs map[string]*config.ScrapeConfig) *jobList {
	l := &jobList{}
	for _, name := range slices.Sorted(maps.Keys(configs)) {
		l.pairs = append(l.pairs, jobKey(name), hashJob(configs[name]))
	}
	l.hash = newTargetList(l.pairs).hash
	return l
}

// serveJobs serves jobsPath.
func (s *Scraper) serveJobs(w http.ResponseWriter, _ *http.Request) {
	_ = binary.Write(w, binary.LittleEndian, s.jobs.Load().pairs) // The peer retries on failure.
}

// serveSeries serves seriesPath.
func (s *Scraper) serveSeries(w http.ResponseWriter, _ *http.Request) {
	inv, declined := s.inventory.Load(), s.declined.Load().set
	var series []uint64
	for t := range inv.all {
		if !inv.pinned(t) && !declined[t.key] && !declined[jobKey(t.job.JobName)] {
			series = append(series, t.series)
		}
	}
	slices.Sort(series)
	_ = binary.Write(w, binary.LittleEndian, series) // The peer retries on failure.
}
