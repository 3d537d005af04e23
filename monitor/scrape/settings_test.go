// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"net/url"
	"reflect"
	"slices"
	"testing"

	common "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/model/textparse"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"
)

// hashedBy says which function of job_hash.go covers a setting.
type hashedBy string

const (
	byHashJob    hashedBy = "hashJob" // agreedHash includes its result.
	byAgreedHash hashedBy = "agreedHash"
	// notHashed is for a setting that may differ between nodes.
	notHashed hashedBy = "no hash"
)

// jobFields says for each field of config.ScrapeConfig where it is handled.
var jobFields = map[string]struct {
	where string
	hash  hashedBy
}{
	"JobName":                        {"pools.go; the hashes are listed by this name", notHashed},
	"HonorLabels":                    {"ingest/labels.go", byHashJob},
	"HonorTimestamps":                {"ingest/sample.go", byHashJob},
	"TrackTimestampsStaleness":       {"ingest/sample.go, and transaction.go for the state machine", byHashJob},
	"Params":                         {"scrape.Target.URL", byHashJob},
	"ScrapeInterval":                 {"scrape.PopulateLabels, then catalog.go", byHashJob},
	"ScrapeTimeout":                  {"scrape.PopulateLabels, then catalog.go", notHashed},
	"ScrapeProtocols":                {"request.go", notHashed},
	"ScrapeFallbackProtocol":         {"ingest/settings.go", byAgreedHash},
	"ScrapeNativeHistograms":         {"ingest/settings.go", byHashJob},
	"AlwaysScrapeClassicHistograms":  {"ingest/settings.go", byHashJob},
	"ConvertClassicHistogramsToNHCB": {"ingest/settings.go", byHashJob},
	"ScrapeFailureLogFile":           {"pools.go", notHashed},
	"MetricsPath":                    {"scrape.PopulateLabels", byHashJob},
	"Scheme":                         {"scrape.PopulateLabels", byHashJob},
	"EnableCompression":              {"request.go", notHashed},
	"BodySizeLimit":                  {"response.go", notHashed},
	"SampleLimit":                    {"ingest/sample.go", byHashJob},
	"TargetLimit":                    {"target_limit.go", byHashJob},
	"LabelLimit":                     {"ingest/labels.go", byHashJob},
	"LabelNameLengthLimit":           {"ingest/labels.go", byHashJob},
	"LabelValueLengthLimit":          {"ingest/labels.go", byHashJob},
	"NativeHistogramBucketLimit":     {"ingest/histograms.go", byHashJob},
	"NativeHistogramMinBucketFactor": {"ingest/settings.go", byHashJob},
	"KeepDroppedTargets":             {"pool.go", notHashed},
	"MetricNameValidationScheme":     {"ingest/labels.go", byAgreedHash},
	"MetricNameEscapingScheme":       {"request.go", byAgreedHash},
	"ExtraScrapeMetrics":             {"ingest/report.go", byAgreedHash},
	"ServiceDiscoveryConfigs":        {"discovery.go; static.go hashes the static targets separately", notHashed},
	"HTTPClientConfig":               {"request.go", notHashed},
	"RelabelConfigs":                 {"scrape.PopulateLabels", byHashJob},
	"MetricRelabelConfigs":           {"ingest/labels.go", byHashJob},
}

// managerOptions says for each field of Prometheus's scrape.Options what takes its place.
var managerOptions = map[string]string{
	"PassMetadataInContext":             "does not apply: only the OpenTelemetry Collector sets it",
	"AppendMetadata":                    "always on, in ingest/sample.go",
	"DiscoveryReloadInterval":           "Options.DiscoveryInterval",
	"EnableStartTimestampZeroIngestion": "Features.ZeroSamples, with Features.ParseST",
	"ParseST":                           "Features.ParseST",
	"SynthesizeST":                      "Features.SynthesizeST",
	"EnableTypeAndUnitLabels":           "Features.TypeAndUnitLabels",
	"EnableOpenMetrics2":                "Features.OpenMetrics2",
	"EnableZstdScrape":                  "Features.Zstd",
	"HTTPClientOptions":                 "Options.HTTPClientOptions",
	"FeatureRegistry":                   "Options.FeatureRegistry",
	"ScrapeOnShutdown":                  "does not apply: the Prometheus server never sets it",
	"DiscoveryReloadOnStartup":          "does not apply: the Prometheus server never sets it",
	"InitialScrapeOffset":               "does not apply: the Prometheus server never sets it",
	"skipJitterOffsetting":              "does not apply: only tests set it",
	"fqdn":                              "a constant in Offset",
}

// parserOptions says what ingest.NewSettings derives each field of textparse.ParserOptions from. If a
// new option makes a sample depend on other lines, pass.setFormat must treat the response as opaque.
var parserOptions = map[string]string{
	"EnableTypeAndUnitLabels":                 "Features.TypeAndUnitLabels",
	"IgnoreNativeHistograms":                  "scrape_native_histograms",
	"ConvertClassicHistogramsToNHCB":          "convert_classic_histograms_to_nhcb",
	"KeepClassicOnClassicAndNativeHistograms": "always_scrape_classic_histograms",
	"OpenMetricsSkipSTSeries":                 "Features.ParseST",
	"EnableOpenMetrics2":                      "Features.OpenMetrics2",
	"FallbackContentType":                     "fallback_scrape_protocol",
}

// This package has its own scrape loop, so a setting that a new version of Prometheus adds would be
// accepted and then ignored.
func TestEverySettingIsHandled(t *testing.T) {
	requireListed[config.ScrapeConfig](t, jobFields)
	requireListed[scrape.Options](t, managerOptions)
	requireListed[textparse.ParserOptions](t, parserOptions)

	unset := &config.ScrapeConfig{}
	for name, field := range jobFields {
		changed := &config.ScrapeConfig{}
		setNonzero(t, reflect.ValueOf(changed).Elem().FieldByName(name))
		got := notHashed
		switch {
		case hashJob(changed) != hashJob(unset):
			got = byHashJob
		case agreedHash(changed) != agreedHash(unset):
			got = byAgreedHash
		}
		require.Equal(t, field.hash, got, "the hash that covers %s, which is handled in %s", name, field.where)
	}
}

func requireListed[Struct, Note any](t *testing.T, list map[string]Note) {
	t.Helper()
	var names []string
	for field := range reflect.TypeFor[Struct]().Fields() {
		names = append(names, field.Name)
	}
	require.ElementsMatch(t, names, slices.Collect(maps.Keys(list)),
		"the fields of %s have changed: handle each new one, list it here, and add it to TestScrapesMatchPrometheus", reflect.TypeFor[Struct]())
}

func setNonzero(t *testing.T, field reflect.Value) {
	t.Helper()
	examples := []any{
		true, new(true), "x", uint(1), 1.5, model.LegacyValidation,
		url.Values{"a": {"b"}},
		config.PrometheusProto,
		[]config.ScrapeProtocol{config.PrometheusProto},
		[]*relabel.Config{&relabel.DefaultRelabelConfig},
		discovery.Configs{discovery.StaticConfig{}},
		common.DefaultHTTPClientConfig,
	}
	i := slices.IndexFunc(examples, func(example any) bool { return reflect.TypeOf(example) == field.Type() })
	switch {
	case i >= 0:
		field.Set(reflect.ValueOf(examples[i]))
	case field.CanInt():
		field.SetInt(1)
	default:
		t.Fatalf("add an example of the type %s", field.Type())
	}
}
