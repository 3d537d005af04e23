// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"fmt"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
)

// activeJobs holds the jobs and targets that this node currently scrapes.
type activeJobs struct {
	configs map[string]*config.ScrapeConfig
	targets keySets
}

// acceptHeader returns the Accept header that Prometheus sends for a job.
func acceptHeader(job *config.ScrapeConfig) string {
	// Validated when the configuration was loaded.
	escaping, _ := config.ToEscapingScheme(job.MetricNameEscapingScheme, job.MetricNameValidationScheme)
	var formats []string
	for i, p := range job.ScrapeProtocols {
		format := config.ScrapeProtocolsHeaders[p]
		if p == config.PrometheusText1_0_0 || p == config.OpenMetricsText1_0_0 || p == config.OpenMetricsText2_0_0 {
			format += ";" + model.EscapingKey + "=" + escaping.String()
		}
		formats = append(formats, fmt.Sprintf("%s;q=0.%d", format, len(job.ScrapeProtocols)+1-i))
	}
	return strings.Join(append(formats, "*/*;q=0.1"), ",")
}
