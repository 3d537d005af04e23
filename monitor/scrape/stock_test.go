// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	common "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	promscrape "github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
	"github.com/deucaliondb/deucalion/test/testkit/testseed"
)

// TestScrapesMatchPrometheus serves the same random responses to a Scraper and to Prometheus's scrape
// manager, with the same random settings. After each round of scrapes, it compares the requests, the
// appends, the state of the targets and the prometheus_target_* metrics, and finally the stored samples.
//
// Prometheus's loop also writes to a state machine, because a rejected sample changes the next scrapes,
// and TSDB rejects other samples (see test/conformance/parity). That state machine does not know that
// the samples are scrapes, so it neither adds nor skips stale markers.
//
//	DEUCALION_RUNS=500 go test ./monitor/scrape -run TestScrapesMatchPrometheus
func TestScrapesMatchPrometheus(t *testing.T) {
	const defaultRuns = 30
	runs, err := strconv.Atoi(cmp.Or(os.Getenv("DEUCALION_RUNS"), strconv.Itoa(defaultRuns)))
	require.NoError(t, err)
	covered, completed := coverage{}, 0
	for _, seed := range testseed.List(t, runs) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			s := drawScenario(t, seed, covered)
			want := s.play(t, startStockScraper, covered)
			got := s.play(t, startOwnScraper, coverage{})
			got.requireEqual(t, want, s)
			covered.addOutcomes(want)
			completed++
		})
	}
	if completed >= defaultRuns && os.Getenv(testseed.ExploreEnv) == "" {
		require.Empty(t, covered.missing(), "no seed has covered these cases")
	}
}

// comparedScraper is one side of the comparison.
type comparedScraper struct {
	configure func(yaml string)
	targets   func() map[string][]*promscrape.Target
	registry  prometheus.Gatherer
	stored    *fsm.FSM
}

type startScraperFunc func(*testing.T, *scenario, *transcript, common.HTTPClientOption) comparedScraper

func startOwnScraper(t *testing.T, s *scenario, out *transcript, dial common.HTTPClientOption) comparedScraper {
	n := startSingleNode(t, "{}", func(o *scrape.Options) {
		o.Features = s.features
		o.HTTPClientOptions = []common.HTTPClientOption{dial}
		o.Appendable = &appendLog{to: o.Appendable, out: out, synthesizes: s.features.SynthesizeST}
	})
	s.prepareStorage(t, n.Solo)
	configure := func(yaml string) { n.configure(t, yaml) }
	return comparedScraper{configure: configure, targets: n.Pools().TargetsActive, registry: n.registry, stored: n.FSM}
}

func startStockScraper(t *testing.T, s *scenario, out *transcript, dial common.HTTPClientOption) comparedScraper {
	solo, registry := testnode.NewSolo(t), prometheus.NewRegistry()
	s.prepareStorage(t, solo)
	plain := appender.New(appender.Options{FSM: solo.FSM, Clock: testnode.Lone("n1"), Proposer: solo})
	markers := newMarkerModel(&appendLog{to: plain, out: out, synthesizes: s.features.SynthesizeST})
	o := &promscrape.Options{
		ParseST: s.features.ParseST, SynthesizeST: s.features.SynthesizeST, EnableTypeAndUnitLabels: s.features.TypeAndUnitLabels,
		EnableOpenMetrics2: s.features.OpenMetrics2, EnableZstdScrape: s.features.Zstd,
		AppendMetadata: true, DiscoveryReloadOnStartup: true, HTTPClientOptions: []common.HTTPClientOption{dial},
	}
	testnode.ShareScrapeOffsets(o)
	m, err := promscrape.NewManager(o, nil, nil, nil, markers, registry)
	require.NoError(t, err)
	groups := make(chan map[string][]*targetgroup.Group)
	go func() { assert.NoError(t, m.Run(groups)) }()
	t.Cleanup(m.Stop)

	configure := func(yaml string) {
		cfg := loadScrapeConfig(t, yaml)
		job := cfg.ScrapeConfigs[0]
		markers.configure(job)
		require.NoError(t, m.ApplyConfig(cfg))
		groups <- map[string][]*targetgroup.Group{job.JobName: job.ServiceDiscoveryConfigs[0].(discovery.StaticConfig)}
	}
	return comparedScraper{configure: configure, targets: m.TargetsActive, registry: registry, stored: solo.FSM}
}

func (s *scenario) prepareStorage(t *testing.T, solo *testnode.Solo) {
	_, err := solo.Propose(t.Context(), entry.EncodeSettings(entry.Settings{MinVersion: entry.Level, OutOfOrderWindow: s.window}))
	require.NoError(t, err)
}

// play runs the scenario with one scraper, in simulated time.
func (s *scenario) play(t *testing.T, start startScraperFunc, covered coverage) *transcript {
	out := newTranscript()
	synctest.Test(t, func(t *testing.T) {
		scraper := start(t, s, out, common.WithDialContextFunc(newExporters(s, out, covered).dial))
		for round := range scenarioRounds {
			yaml, reloads := s.configs[round]
			if reloads {
				scraper.configure(yaml)
			}
			time.Sleep(roundInterval)
			synctest.Wait()
			out.addTargets(scraper.targets())
			out.addMetrics(t, scraper.registry)
			out.endRound()
		}
		out.addStored(t, scraper.stored)
	})
	if s.features.Zstd { // Empties the pools of decoders, whose channels belong to the bubble.
		runtime.GC()
		runtime.GC()
	}
	return out
}

// coverage holds the names of the cases that have occurred.
type coverage map[string]bool

// requiredOutcomes holds the strings that must occur in the transcripts of Prometheus.
var requiredOutcomes = []string{
	"= stale", "= histogram", "= float histogram", "start=", "exemplar=", "exported_exported_job", "__type__", "__unit__", `le="1.0"`,
	"metadata ", "scrape_body_size_bytes", "rejected: out of order", "rejected: out of bounds", "rejected: duplicate sample",
	"sample limit exceeded", "bucket limit exceeded", "body size limit exceeded", "target_limit exceeded", "label_limit exceeded",
	"label_name_length_limit exceeded", "label_value_length_limit exceeded", "invalid metric name or label names", "missing metric name",
	"is not unique", "does not end with # EOF", "unsupported character in float", "unsupported Content-Type", "deadline exceeded",
	"HTTP status 500", "zstd-scrape", "cache_flush_forced_total{} 1",
}

func (c coverage) addOutcomes(out *transcript) {
	var all strings.Builder
	for _, round := range out.rounds {
		for _, lines := range round {
			all.WriteString(strings.Join(lines, "\n"))
		}
	}
	for _, outcome := range requiredOutcomes {
		c[outcome] = c[outcome] || strings.Contains(all.String(), outcome)
	}
}

func (c coverage) missing() []string {
	required := slices.Concat(requiredOutcomes, requiredSettings(), requiredResponses, slices.Collect(maps.Keys(contentTypes)))
	for _, e := range familyEdits {
		required = append(required, e.name)
	}
	for _, e := range lineEdits {
		required = append(required, e.name)
	}
	return slices.DeleteFunc(required, func(name string) bool { return c[name] })
}
