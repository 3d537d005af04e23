// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/cluster/rollout"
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
		rollout.HashRelabeling(c.RelabelConfigs), rollout.HashRelabeling(c.MetricRelabelConfigs),
		c.HonorLabels, c.HonorTimestamps, c.TrackTimestampsStaleness,
		c.SampleLimit, c.TargetLimit, c.LabelLimit, c.LabelNameLengthLimit, c.LabelValueLengthLimit,
		c.NativeHistogramBucketLimit, c.NativeHistogramMinBucketFactor,
		isSet(c.ScrapeNativeHistograms), isSet(c.AlwaysScrapeClassicHistograms), isSet(c.ConvertClassicHistogramsToNHCB),
	))
}

// agreedHash returns the hash of a job in rollout.Jobs. It adds settings that hashJob cannot gain. The
// encoding must not change.
func agreedHash(c *config.ScrapeConfig) string {
	return strconv.FormatUint(xxhash.Sum64String(fmt.Sprintln(
		hashJob(c), c.MetricNameValidationScheme == model.LegacyValidation, c.MetricNameEscapingScheme, c.ScrapeFallbackProtocol,
		c.ExtraScrapeMetrics != nil && *c.ExtraScrapeMetrics,
	)), 16)
}

// hash returns the value of protocol.ScrapeState.JobsHash.
func (jobs jobConfigs) hash() string {
	var pairs []uint64
	for _, name := range slices.Sorted(maps.Keys(jobs)) {
		pairs = append(pairs, jobKey(name), hashJob(jobs[name].ScrapeConfig))
	}
	return newTargetList(pairs).hash
}
