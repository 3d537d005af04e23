// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"math"
	"strconv"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/scrape"
)

// Features holds the feature flags that affect how responses are read.
type Features struct {
	ParseST           bool // Whether to read the start timestamps that targets expose.
	SynthesizeST      bool // Whether to derive start timestamps from the first scrape.
	TypeAndUnitLabels bool
	OpenMetrics2      bool
}

// Settings holds all that determines the samples of a target's responses. It is immutable.
type Settings struct {
	job          *config.ScrapeConfig
	features     Features
	targetLabels labels.Labels
	parser       textparse.ParserOptions
	maxSchema    int32
}

// NewSettings returns the settings of a target of job.
func NewSettings(job *config.ScrapeConfig, t *scrape.Target, f Features) *Settings {
	// These labels default to the settings of the job, and relabeling can change them.
	isSet := func(label string, byDefault bool) bool {
		set, err := strconv.ParseBool(t.GetValue(label))
		return set || err != nil && byDefault
	}
	return &Settings{
		job:          job,
		features:     f,
		targetLabels: t.Labels(labels.NewBuilder(labels.EmptyLabels())),
		maxSchema:    finestSchema(job.NativeHistogramMinBucketFactor),
		parser: textparse.ParserOptions{
			EnableTypeAndUnitLabels: f.TypeAndUnitLabels,
			EnableOpenMetrics2:      f.OpenMetrics2,
			OpenMetricsSkipSTSeries: f.ParseST,
			FallbackContentType:     job.ScrapeFallbackProtocol.HeaderMediaType(),

			IgnoreNativeHistograms:                  !isSet("__scrape_native_histograms__", job.ScrapeNativeHistogramsEnabled()),
			ConvertClassicHistogramsToNHCB:          isSet("__convert_classic_histograms_to_nhcb__", job.ConvertClassicHistogramsToNHCBEnabled()),
			KeepClassicOnClassicAndNativeHistograms: isSet("__always_scrape_classic_histograms__", job.AlwaysScrapeClassicHistogramsEnabled()),
		},
	}
}

// finestSchema returns the highest schema whose buckets grow by at least minFactor. The buckets of
// schema n grow by the factor 2^(2^-n).
func finestSchema(minFactor float64) int32 {
	if minFactor <= 1 {
		return histogram.ExponentialSchemaMax
	}
	schema := math.Floor(-math.Log2(math.Log2(minFactor)))
	return int32(min(max(schema, float64(histogram.ExponentialSchemaMin)), float64(histogram.ExponentialSchemaMax)))
}
