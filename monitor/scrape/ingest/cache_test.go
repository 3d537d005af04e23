// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// TestScrapesMatchPrometheus in package scrape compares the results of this package with those of
// Prometheus. These tests check the work that it saves.

// counter counts the samples of a scrape.
type counter struct {
	samples, parsed, described int
	charged                    int64
}

func (c *counter) Append(x *Sample) (storage.SeriesRef, error) {
	c.samples++
	if x.Options.Exemplars != nil { // Only a parsed sample has the slice, even if it is empty.
		c.parsed++
	}
	if x.Options.MetricFamilyName != "" {
		c.described++
	}
	if x.Ref != 0 {
		return x.Ref, nil
	}
	return storage.SeriesRef(x.Labels.Hash() | 1), nil
}

func (c *counter) Uncached(bytes int64) error {
	c.charged += bytes
	return nil
}

type testTarget struct {
	t        testing.TB
	cache    *Cache
	settings *Settings
	now      time.Time
}

func newCaches() *Caches {
	return NewCaches(func(ls labels.Labels) (labels.Labels, bool) { return ls, true }, prometheus.NewRegistry())
}

func newTestTarget(t testing.TB, all *Caches) *testTarget {
	cfg, err := config.Load("scrape_configs: [{job_name: j}]", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	job := cfg.ScrapeConfigs[0]
	listed := scrape.NewTarget(labels.FromStrings("job", "j"), job, nil, nil)
	return &testTarget{t: t, cache: all.New(), settings: NewSettings(job, listed, Features{}), now: time.Unix(1e9, 0)}
}

func (s *testTarget) scrape(body string) counter {
	var c counter
	s.now = s.now.Add(15 * time.Second)
	_, err := s.cache.Append(&c, Response{[]byte(body), "text/plain"}, s.now, s.settings, slog.New(slog.DiscardHandler))
	require.NoError(s.t, err)
	return c
}

// exposition returns 100 families of 10 series, in which each value is followed by suffix.
func exposition(value float64, suffix string) string {
	var body strings.Builder
	for family := range 100 {
		fmt.Fprintf(&body, "# HELP m%d_total The help text.\n# TYPE m%[1]d_total counter\n", family)
		for series := range 10 {
			fmt.Fprintf(&body, "m%d_total{device=\"sd%d\"} %v%s\n", family, series, value, suffix)
		}
	}
	return body.String()
}

func TestOnlyChangedLinesAreParsed(t *testing.T) {
	target := newTestTarget(t, newCaches())
	require.Equal(t, 1000, target.scrape(exposition(1, "")).parsed)
	require.Zero(t, target.scrape(exposition(2.5e20, "")).parsed)
	require.Zero(t, target.scrape(exposition(3, " 1000000000000")).parsed)

	const line = `m50_total{device="sd5"}`
	added := strings.Replace(exposition(4, ""), line, "m50_total{device=\"new\"} 1\n"+line, 1)
	got := target.scrape(added)
	require.Equal(t, 1001, got.samples)
	require.Equal(t, 1, got.parsed)

	got = target.scrape(exposition(5, ""))
	require.Equal(t, 1001, got.samples, "one is a stale marker")
	require.Equal(t, 1, got.parsed)
}

func TestMetadataIsRepeatedBeforeItExpires(t *testing.T) {
	target := newTestTarget(t, newCaches())
	var described []int
	for range 11 {
		described = append(described, target.scrape(exposition(1, "")).described)
	}
	require.Equal(t, []int{100, 100, 0, 0, 0, 0, 0, 0, 0, 100, 0}, described)
}

func TestTargetsShareTheirLayout(t *testing.T) {
	all := newCaches()
	a, b, similar := newTestTarget(t, all), newTestTarget(t, all), newTestTarget(t, all)
	a.scrape(exposition(1, ""))
	b.scrape(exposition(2, ""))
	similar.scrape(strings.Replace(exposition(3, ""), "sd9", "other", 1))
	require.Same(t, a.cache.layout.Load(), b.cache.layout.Load())
	require.Same(t, a.cache.layout.Load().lines[0].header, similar.cache.layout.Load().lines[0].header)
}

// The parser would get the long line again for each of the unusual ones.
func TestLongTypeLineIsReadOnce(t *testing.T) {
	body := "# TYPE " + strings.Repeat("x", 2*maxResumeBytes) + " gauge\n"
	for i := range 100 {
		body += fmt.Sprintf("a%d  1\nb%[1]d 1\nc%[1]d 1\n", i)
	}
	target := newTestTarget(t, newCaches())
	target.scrape(body)
	require.Equal(t, 300, target.scrape(body).parsed)
}

func TestRepeatedLinesAreCharged(t *testing.T) {
	for _, line := range []string{"\na 1\n", "# HELP a x\n"} {
		target := newTestTarget(t, newCaches())
		target.scrape(line)
		require.GreaterOrEqual(t, target.scrape(strings.Repeat(line, 10_000)).charged, int64(9000*commentBytes), line)
	}
}

func TestAbsentFamiliesCountAsMemory(t *testing.T) {
	target, help := newTestTarget(t, newCaches()), strings.Repeat("x", 100_000)
	for i := range metadataScrapes {
		target.scrape(fmt.Sprintf("# HELP m%d %s\n", i, help))
	}
	require.Greater(t, target.cache.Size().Metadata, int64(metadataScrapes*len(help)))
}

func BenchmarkUnchangedResponse(b *testing.B) {
	target, body := newTestTarget(b, newCaches()), exposition(12345, "")
	target.scrape(body)
	for b.Loop() {
		target.scrape(body)
	}
}
