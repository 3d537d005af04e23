// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/labels"
	promscrape "github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/scrape"
)

// This file draws the settings of TestScrapesMatchPrometheus.

const (
	scenarioRounds  = 40
	scenarioTargets = 3
	roundInterval   = 10 * time.Second
	roundTimeout    = 2 * time.Second
)

// scenario holds the inputs of one seed, apart from the responses, which its exporters draw.
type scenario struct {
	seed      uint64
	features  scrape.Features
	window    time.Duration // The out-of-order window.
	addresses []string
	configs   map[int]string // By the round before which they are loaded.
}

// reloadEffect is what a change of a setting does to a target.
type reloadEffect int

const (
	replacesCache reloadEffect = iota
	keepsCache
	replacesTarget // Such a reload would also change the time of the scrapes, so none is drawn.
)

// jobSetting is a field of a scrape_config that a scenario may set.
type jobSetting struct {
	name    string
	percent int // The share of scenarios that set it.
	reload  reloadEffect
	values  []string
}

var jobSettings = []jobSetting{
	{"honor_labels", 30, replacesCache, []string{"true"}},
	{"honor_timestamps", 15, replacesCache, []string{"false"}},
	{"track_timestamps_staleness", 30, replacesCache, []string{"true"}},
	{"enable_compression", 20, replacesCache, []string{"false"}},
	{"extra_scrape_metrics", 40, replacesCache, []string{"true"}},
	{"scrape_protocols", 20, replacesCache, []string{"[PrometheusProto, PrometheusText1.0.0]", "[OpenMetricsText0.0.1]"}},
	{"fallback_scrape_protocol", 40, replacesCache, []string{"PrometheusText0.0.4", "OpenMetricsText1.0.0", "PrometheusProto"}},
	{"metric_name_validation_scheme", 15, replacesCache, []string{"legacy"}},
	{"metric_name_escaping_scheme", 20, replacesCache, []string{"underscores", "dots", "values"}},
	{"body_size_limit", 15, replacesCache, []string{"3KB", "10KB"}},
	{"sample_limit", 30, keepsCache, []string{"25", "35", "50", "1000"}},
	{"target_limit", 3, replacesCache, []string{"2"}},
	{"label_limit", 15, replacesCache, []string{"7", "8"}},
	{"label_name_length_limit", 15, replacesCache, []string{"12"}},
	{"label_value_length_limit", 15, replacesCache, []string{"45"}},
	{"native_histogram_bucket_limit", 30, replacesCache, []string{"1", "2", "4"}},
	{"native_histogram_min_bucket_factor", 30, replacesCache, []string{"1.1", "2", "5"}},
	{"authorization", 20, keepsCache, []string{"{credentials: one}", "{credentials: two}"}},
	{"params", 10, replacesTarget, []string{"{module: [a, b]}"}},
	{"scrape_native_histograms", 60, replacesTarget, []string{"true"}},
	{"always_scrape_classic_histograms", 40, replacesTarget, []string{"true"}},
	{"convert_classic_histograms_to_nhcb", 15, replacesTarget, []string{"true"}},
	{"relabel_configs", 20, replacesTarget, []string{
		`[{target_label: __convert_classic_histograms_to_nhcb__, replacement: "true"}]`,
		`[{target_label: __scrape_native_histograms__, replacement: "false"}]`,
		`[{target_label: __always_scrape_classic_histograms__, replacement: "true"}]`,
	}},
	{"metric_relabel_configs", 60, replacesCache, []string{
		`[{action: drop, source_labels: [__name__], regex: ".*[0-3].*"}]`,
		`[{action: keep, source_labels: [id], regex: "|.*[0-6]"}]`,
		`[{action: labeldrop, regex: id}]`,
		`[{source_labels: [id], regex: ".*[0-4]", target_label: id, replacement: low}]`,
		`[{source_labels: [__name__], regex: "(.*[0-2])_.*", target_label: __name__, replacement: renamed_$1}]`,
		`[{source_labels: [path], regex: "a.b", target_label: __name__, replacement: ""}]`,
	}},
}

func requiredSettings() []string {
	names := []string{"ParseST", "SynthesizeST", "TypeAndUnitLabels", "OpenMetrics2", "Zstd", "window", "kept cache", "replaced cache"}
	for _, s := range jobSettings {
		names = append(names, s.name)
	}
	return names
}

// dice draws the random choices of a scenario.
type dice struct{ *rand.Rand }

func newDice(seed, stream uint64) dice { return dice{rand.New(rand.NewPCG(seed, stream))} }

func (d dice) chance(percent int) bool { return d.IntN(100) < percent }

func oneOf[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

func drawScenario(t *testing.T, seed uint64, covered coverage) *scenario {
	d, s := newDice(seed, 0), &scenario{seed: seed}
	flag := func(name string, percent int) bool {
		set := d.chance(percent)
		covered[name] = covered[name] || set
		return set
	}
	s.features.ParseST = flag("ParseST", 25)
	s.features.SynthesizeST = flag("SynthesizeST", 25)
	s.features.TypeAndUnitLabels = flag("TypeAndUnitLabels", 40)
	s.features.OpenMetrics2 = flag("OpenMetrics2", 60)
	s.features.Zstd = flag("Zstd", 20)
	if flag("window", 50) {
		s.window = time.Hour
	}
	job := map[string]string{}
	for _, setting := range jobSettings {
		if flag(setting.name, setting.percent) {
			job[setting.name] = oneOf(d, setting.values...)
		}
	}
	s.chooseAddresses(t, job)
	s.configs = map[int]string{0: s.yaml(job, s.addresses)}

	for round := 1 + d.IntN(scenarioRounds); round < scenarioRounds; round += 1 + d.IntN(scenarioRounds/2) {
		// After a new cache, st-synthesis delays the stale markers. See TestNoStaleMarkerForWithheldCounter.
		effect, name := keepsCache, "kept cache"
		if !s.features.SynthesizeST && d.chance(60) {
			effect, name = replacesCache, "replaced cache"
		}
		setting := oneOf(d, slices.DeleteFunc(slices.Clone(jobSettings), func(s jobSetting) bool { return s.reload != effect })...)
		if job[setting.name] == "" {
			job[setting.name] = oneOf(d, setting.values...)
		} else {
			delete(job, setting.name)
		}
		s.configs[round] = s.yaml(job, s.addresses)
		covered[name], covered[setting.name] = true, true
	}
	return s
}

func (s *scenario) yaml(job map[string]string, addresses []string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "global: {external_labels: {seed: %q}}\nscrape_configs:\n- job_name: app\n", fmt.Sprint(s.seed))
	fmt.Fprintf(&b, "  scrape_interval: %s\n  scrape_timeout: %s\n", roundInterval, roundTimeout)
	fmt.Fprintf(&b, "  static_configs: [{targets: [%s], labels: {zone: east}}]\n", strings.Join(addresses, ", "))
	for _, setting := range jobSettings {
		if job[setting.name] != "" {
			fmt.Fprintf(&b, "  %s: %s\n", setting.name, job[setting.name])
		}
	}
	return b.String()
}

// chooseAddresses finds targets whose scrapes run in the middle of a round. Both scrapers have then
// started before the first scrape, and no scrape is running during a reload or a comparison.
func (s *scenario) chooseAddresses(t *testing.T, settings map[string]string) {
	cfg := loadScrapeConfig(t, s.yaml(settings, nil))
	job := cfg.ScrapeConfigs[0]
	group := job.ServiceDiscoveryConfigs[0].(discovery.StaticConfig)[0].Labels
	for i := 0; len(s.addresses) < scenarioTargets; i++ {
		address := fmt.Sprintf("app-%d.test:80", i)
		own := model.LabelSet{model.AddressLabel: model.LabelValue(address)}
		ls, err := promscrape.PopulateLabels(labels.NewBuilder(labels.EmptyLabels()), job, own, group)
		require.NoError(t, err)
		offset := scrape.Offset(ls, promscrape.NewTarget(ls, job, own, group).URL(), roundInterval, cfg.GlobalConfig.ExternalLabels)
		if offset > 3*time.Second && offset+roundTimeout < roundInterval-time.Second {
			s.addresses = append(s.addresses, address)
		}
	}
}

func loadScrapeConfig(t *testing.T, yaml string) *config.Config {
	cfg, err := config.Load(yaml, slog.New(slog.DiscardHandler))
	require.NoError(t, err, yaml)
	return cfg
}
