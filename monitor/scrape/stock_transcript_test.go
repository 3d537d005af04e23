// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	promscrape "github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/appender"
)

// This file records what TestScrapesMatchPrometheus compares.

// transcript holds the observed behavior of a scraper as text. Safe for concurrent use.
type transcript struct {
	mu        sync.Mutex
	rounds    []map[string][]string // By a subject, such as the address of a target.
	responses map[string][]string   // By address and round, to explain a failure.
}

func newTranscript() *transcript {
	return &transcript{rounds: []map[string][]string{{}}, responses: map[string][]string{}}
}

func (tr *transcript) add(subject string, lines ...string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	round := tr.rounds[len(tr.rounds)-1]
	round[subject] = append(round[subject], lines...)
}

func (tr *transcript) addResponse(address, response string) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.responses[address] = append(tr.responses[address], fmt.Sprintf("round %d: %.6000s", len(tr.rounds)-1, response))
}

func (tr *transcript) endRound() {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	tr.rounds = append(tr.rounds, map[string][]string{})
}

// requireEqual reports the first difference, because it usually causes the later ones.
func (tr *transcript) requireEqual(t *testing.T, want *transcript, s *scenario) {
	for i, got := range tr.rounds {
		subjects := maps.Clone(got)
		maps.Copy(subjects, want.rounds[i])
		for _, subject := range slices.Sorted(maps.Keys(subjects)) {
			stock, own := want.rounds[i][subject], got[subject]
			if slices.Equal(stock, own) {
				continue
			}
			t.Logf("features: %+v, window: %s, configurations by round: %v", s.features, s.window, s.configs)
			t.Logf("inputs:\n%s", tr.inputsOf(subject, i))
			t.Fatalf("round %d, %s: the lines or their order differ\nonly Prometheus:\n%.3000s\nonly Deucalion:\n%.3000s",
				i, subject, linesWithout(stock, own), linesWithout(own, stock))
		}
	}
}

// inputsOf returns the appends of a stored series, or the last responses of a target up to a round.
func (tr *transcript) inputsOf(subject string, round int) string {
	series, isStored := strings.CutPrefix(subject, "stored ")
	if !isStored {
		responses := tr.responses[subject]
		end := min(round+1, len(responses))
		return strings.Join(responses[max(0, end-3):end], "\n")
	}
	var appends []string
	for i, subjects := range tr.rounds {
		for _, line := range slices.Concat(slices.Collect(maps.Values(subjects))...) {
			sample, found := strings.CutPrefix(line, series)
			if found {
				appends = append(appends, fmt.Sprint("round ", i, sample))
			}
		}
	}
	return strings.Join(appends, "\n")
}

func linesWithout(lines, others []string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(lines), func(l string) bool { return slices.Contains(others, l) }), "\n")
}

func (tr *transcript) addTargets(byJob map[string][]*promscrape.Target) {
	for _, target := range byJob["app"] {
		lines := []string{fmt.Sprintf("target %s is %s since %d after %s: %v",
			target, target.Health(), target.LastScrape().UnixNano(), target.LastScrapeDuration(), target.LastError())}
		for _, m := range target.ListMetadata() {
			lines = append(lines, fmt.Sprintf("listed %q", m))
		}
		slices.Sort(lines)
		tr.add(target.URL().Host, lines...)
	}
}

// uncomparedValues holds the metrics that count the syncs of a pool. A node also syncs it for its own
// reasons, such as a change of the cluster.
var uncomparedValues = []string{
	"scrape_pool_sync_total", "sync_length_seconds", "sync_length_histogram_seconds", "scrape_pool_exceeded_target_limit_total",
}

func (tr *transcript) addMetrics(t *testing.T, from prometheus.Gatherer) {
	families, err := from.Gather()
	require.NoError(t, err)
	for _, f := range families {
		name, isCompared := strings.CutPrefix(f.GetName(), "prometheus_target_")
		if !isCompared {
			continue
		}
		tr.add("metrics", fmt.Sprintf("%s is a %s: %s", name, f.GetType(), f.GetHelp()))
		for _, m := range f.GetMetric() {
			v := m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetSummary().GetSampleCount()+m.GetHistogram().GetSampleCount())
			if slices.Contains(uncomparedValues, name) {
				v = 0
			}
			var parts []string
			for _, l := range m.GetLabel() {
				parts = append(parts, l.GetName()+"="+l.GetValue())
			}
			for _, b := range m.GetHistogram().GetBucket() {
				parts = append(parts, fmt.Sprint("le=", b.GetUpperBound()))
			}
			for _, q := range m.GetSummary().GetQuantile() {
				parts = append(parts, fmt.Sprint("quantile=", q.GetQuantile()))
			}
			tr.add("metrics", fmt.Sprintf("%s{%s} %v", name, strings.Join(parts, ","), v))
		}
	}
}

func (tr *transcript) addStored(t *testing.T, from storage.Queryable) {
	q, err := from.Querier(math.MinInt64, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	set := q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchNotEqual, "instance", ""))
	for set.Next() {
		ls, it := set.At().Labels(), set.At().Iterator(nil)
		subject := "stored " + ls.String()
		isOpen := false
		for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
			x := appendedSample{t: it.AtT()}
			if kind == chunkenc.ValFloat {
				_, x.v = it.At()
			} else {
				_, x.fh = it.AtFloatHistogram(nil)
			}
			// The state machine skips a marker that ends nothing. No query could see it.
			if isOpen || !x.isMarker() {
				tr.add(subject, fmt.Sprintf("@%d = %s", x.t, x.formatValue()))
			}
			isOpen = !x.isMarker()
		}
		require.NoError(t, it.Err())
	}
	require.NoError(t, set.Err())
}

// appendedSample holds the arguments of storage.AppenderV2.Append.
type appendedSample struct {
	labels  labels.Labels
	st, t   int64
	v       float64
	h       *histogram.Histogram
	fh      *histogram.FloatHistogram
	options storage.AppendV2Options
}

func (x appendedSample) isMarker() bool {
	return value.IsStaleNaN(x.v) || x.fh != nil && value.IsStaleNaN(x.fh.Sum)
}

func (x appendedSample) formatValue() string {
	switch {
	case x.isMarker():
		return "stale"
	case x.h != nil:
		return fmt.Sprintf("histogram %v", *x.h)
	case x.fh != nil:
		return fmt.Sprintf("float histogram %v", *x.fh)
	case math.IsNaN(x.v):
		return fmt.Sprintf("NaN %x", math.Float64bits(x.v))
	}
	return fmt.Sprint(x.v)
}

func (x appendedSample) String() string {
	line := fmt.Sprintf("%s @%d = %s", x.labels, x.t, x.formatValue())
	if x.st != 0 {
		line += fmt.Sprint(" start=", x.st)
	}
	if x.options.RejectOutOfOrder {
		line += " in order"
	}
	for _, e := range x.options.Exemplars {
		line += fmt.Sprint(" exemplar=", e)
	}
	return line
}

// appendLog adds the appends of all committed transactions to a transcript.
type appendLog struct {
	to          storage.AppendableV2
	out         *transcript
	synthesizes bool // Whether st-synthesis is on.
	// described holds the metadata that each target has committed. Only its first commit is compared,
	// because Prometheus repeats it for each sample, and we only as often as its expiry needs.
	described sync.Map
}

func (l *appendLog) AppenderV2(ctx context.Context) storage.AppenderV2 { return l.begin(ctx) }

func (l *appendLog) begin(ctx context.Context) *loggedAppender {
	return &loggedAppender{AppenderV2: l.to.AppenderV2(ctx), log: l, markers: map[string]bool{}, metadata: map[string]bool{}}
}

type loggedAppender struct {
	storage.AppenderV2
	log      *appendLog
	address  string // Empty unless the transaction is a scrape.
	failed   bool
	samples  []string
	markers  map[string]bool // Prometheus appends them in the order of a map.
	metadata map[string]bool
}

func (a *loggedAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	x := appendedSample{ls, st, t, v, h, fh, o}
	line := x.String()
	ref, err := a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
	if x.isMarker() {
		a.markers[line] = true
		return ref, err
	}
	switch {
	case err != nil:
		line += " rejected: " + err.Error()
	case o.MetricFamilyName == "up\xff":
		a.address, a.failed = ls.Get("instance"), v == 0
	case o.MetricFamilyName != "" && !appender.IsReportMetric(o.MetricFamilyName):
		a.metadata[fmt.Sprintf("metadata %q %q", o.MetricFamilyName, o.Metadata)] = true
	}
	a.samples = append(a.samples, line)
	return ref, err
}

// Commit omits the final stale markers of a replaced cache, which only matter if they are stored. A
// node leaves them to the state machine if it can.
func (a *loggedAppender) Commit() error {
	// A withheld sample makes its series live, which markerModel cannot see. The stored markers are compared.
	if a.failed && a.log.synthesizes {
		clear(a.markers)
	}
	if a.address != "" {
		maps.DeleteFunc(a.metadata, func(line string, _ bool) bool {
			_, isRepeated := a.log.described.LoadOrStore(a.address+line, true)
			return isRepeated
		})
		a.log.out.add(a.address, slices.Concat(a.samples, slices.Sorted(maps.Keys(a.markers)), slices.Sorted(maps.Keys(a.metadata)))...)
	}
	return a.AppenderV2.Commit()
}
