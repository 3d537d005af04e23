// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"compress/gzip"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/assert"
)

const (
	trackStaleness   = "track_timestamps_staleness: true"
	nativeHistograms = "scrape_native_histograms: true"
	customBuckets    = "convert_classic_histograms_to_nhcb: true"

	// recently is the offset of a timestamp that lies midway between two scrapes.
	recently = -interval / 2
)

var scripts = slices.Concat(failureScripts, labelScripts, timestampScripts, histogramScripts, metadataScripts)

// ordinary exposes a counter, and a series that comes and goes.
func ordinary(s *scrape) {
	s.line("# HELP jobs_total Finished jobs.\n# TYPE jobs_total counter\njobs_total %d", s.step)
	if !s.in(1, 7, 8) {
		s.line("intermittent %d", s.step)
	}
}

// failing replaces the status of some steps.
func failing(respond func(*scrape), status int, steps ...int) func(*scrape) {
	return func(s *scrape) {
		respond(s)
		if s.in(steps...) {
			s.status = status
		}
	}
}

// interrupted puts text between two series in step 4.
func interrupted(text string) func(*scrape) {
	return func(s *scrape) {
		s.line("before %d", s.step)
		if s.in(4) {
			s.line("%s", text)
		}
		s.line("after %d", s.step)
	}
}

func withoutContentType(s *scrape) {
	ordinary(s)
	if s.in(4) {
		s.header["Content-Type"] = nil
	}
}

func redirecting(s *scrape) {
	ordinary(s)
	if s.in(4) {
		s.status = http.StatusFound
		s.header.Set("Location", "/moved")
	}
}

var failureScripts = []script{
	{"ordinary", "extra_scrape_metrics: true", ordinary},
	{"status-500", "", failing(ordinary, http.StatusInternalServerError, 3, 5, 6)},
	{"status-403", "", failing(ordinary, http.StatusForbidden, 4)},
	{"syntax-error", "", interrupted("unfinished{")},
	{"sample-limit", "sample_limit: 2", interrupted("second 1\nthird 1")},
	{"label-limit", "label_limit: 4", interrupted(`wide{a="1",b="2"} 1`)},
	{"label-length", "label_value_length_limit: 40", interrupted(`long{a="` + strings.Repeat("x", 41) + `"} 1`)},
	{"legacy-names", "metric_name_validation_scheme: legacy", interrupted(`{"with.dot"} 1`)},
	{"no-content-type", "", withoutContentType},
	{"fallback-protocol", "fallback_scrape_protocol: PrometheusText0.0.4", withoutContentType},
	{"redirect", "", redirecting},
	{"refused-redirect", "follow_redirects: false", redirecting},
	{"timeout", "scrape_timeout: 4s", func(s *scrape) {
		ordinary(s)
		s.hang = s.in(4)
	}},
	{"empty", "", func(s *scrape) {
		if !s.in(4) {
			ordinary(s)
		}
	}},
	{"body-limit", "body_size_limit: 1KB", func(s *scrape) {
		interrupted("# " + strings.Repeat("padding ", 200))(s)
		page := s.body.String()
		s.body.Reset()
		s.header.Set("Content-Encoding", "gzip")
		w := gzip.NewWriter(&s.body)
		_, _ = fmt.Fprint(w, page) // Close returns the error.
		assert.NoError(s.t, w.Close())
	}},
	{
		"request-options",
		"params: {'collect[]': [cpu, disk]}, basic_auth: {username: user, password: example}, enable_compression: false, " +
			"http_headers: {X-Tenant: {values: [blue]}}, metric_name_escaping_scheme: dots, scrape_protocols: [PrometheusText1.0.0]",
		ordinary,
	},
}

var labelScripts = []script{
	{"duplicate", "", func(s *scrape) { s.line("conflict 1\nconflict 2\nequal 1\nequal 1") }},
	{"label-order", "", func(s *scrape) { s.line("conflict{a=\"1\",b=\"2\"} 1\nconflict{b=\"2\",a=\"1\"} 2") }},
	{"label-drop", "metric_relabel_configs: [{action: labeldrop, regex: pid}]", func(s *scrape) {
		s.line("conflict{pid=\"1\"} 1\nconflict{pid=\"2\"} 2")
		s.line(`restarting{pid="%d"} %d`, s.step/3, s.step)
	}},
	{"honor-labels", "honor_labels: true", func(s *scrape) {
		s.line(`pushed{instance=""} %d`, s.step)
		if s.step < 5 {
			s.line(`pushed{instance="batch"} 1`)
		}
	}},
	{"target-labels", "", func(s *scrape) { s.line(`federated{job="a",exported_job="b",instance="c"} 1`) }},
	{"own-up", "", func(s *scrape) { s.line("up 0") }},
	{"utf8", "", func(s *scrape) { s.line(`{"größe.bytes","k8s.pod"="日本\n"} %d`, s.step) }},
	{"special-values", "", func(s *scrape) { s.line("special %s", []string{"NaN", "-Inf", "-0", "5e-324"}[s.step%4]) }},
}

// timestamped exposes series with explicit timestamps, as cAdvisor does.
func timestamped(s *scrape) {
	s.line("fresh %d %d", s.step, s.near(s.step, recently))
	refreshed := s.step - s.step%3
	s.line("cached %d %d", refreshed, s.near(refreshed, recently))
	if !s.in(2, 8) {
		s.line("intermittent %d %d", s.step, s.near(s.step, recently))
	}
}

// sequence exposes some of a series' samples, which are 10 ms apart.
func sequence(s *scrape, positions ...int) {
	for _, i := range positions {
		s.line("sequence %d %d", i, s.near(0, recently+time.Duration(i)*10*time.Millisecond))
	}
}

var timestampScripts = []script{
	{"timestamps", "", timestamped},
	{"timestamps-ignored", "honor_timestamps: false", timestamped},
	{"timestamps-failing", "", failing(timestamped, http.StatusInternalServerError, 4)},
	{"tracked", trackStaleness, timestamped},
	// Step 4 is older than the stale marker of step 3. Without a window it is rejected, and must not
	// earn another marker in step 5, which would block step 6.
	{"tracked-rejected", trackStaleness, func(s *scrape) {
		s.line("other 1")
		if !s.in(3, 5) && s.step > 0 {
			s.line("lagging %d %d", s.step, s.near(s.step-1, recently))
		}
	}},
	{"tracked-failing", trackStaleness, failing(timestamped, http.StatusInternalServerError, 4, 7)},
	{"revised", "", func(s *scrape) { s.line("conflict %d %d", 1+s.step%2, s.near(s.step-s.step%2, recently)) }},
	{"backwards", "", func(s *scrape) { sequence(s, s.step^1) }},
	{"overlapping", "", func(s *scrape) { sequence(s, s.step, s.step+1, s.step+2) }},
	{"descending", "", func(s *scrape) { sequence(s, 2*s.step+1, 2*s.step) }},
	{"minutes-old", "", func(s *scrape) { s.line("old %d %d", s.step, s.near(s.step, -20*time.Minute)) }},
	{"day-old", "", func(s *scrape) { interrupted(fmt.Sprint("old 1 ", s.near(0, -24*time.Hour)))(s) }},
	{"future", "", func(s *scrape) { interrupted(fmt.Sprint("early 1 ", s.near(0, time.Hour)))(s) }},
	{"gains-timestamp", "", func(s *scrape) {
		if s.in(4, 5) {
			s.line("changing %d %d", s.step, s.near(s.step, time.Millisecond))
		} else {
			s.line("changing %d", s.step)
		}
	}},
}

// classic exposes a histogram that disappears in step 3, resets in step 6, and changes its buckets in
// step 8.
func classic(s *scrape) {
	s.line("other 1")
	if s.in(3) {
		return
	}
	n := 1 + s.step%6
	s.line("# TYPE latency histogram")
	s.line(`latency_bucket{le="%d"} %d`, 1+s.step/8, n)
	s.line(`latency_bucket{le="+Inf"} %d`, 3*n)
	s.line("latency_sum %d\nlatency_count %d", 7*n, 3*n)
}

// native exposes a histogram with native and classic buckets, which resets in step 6.
func native(s *scrape, name, kind string, buckets int, more string) {
	n := 1 + s.step%6
	s.family(`name: %q type: %s metric {histogram {
		sample_count: %d sample_sum: %d bucket {upper_bound: 1 cumulative_count: %[4]d}
		schema: 5 zero_threshold: 0.001 positive_span {offset: 0 length: %d} positive_delta: [%[4]d%[6]s] %s
	}}`, name, kind, n*buckets, n, buckets, strings.Repeat(",0", buckets-1), more)
}

func nativeCounter(s *scrape) { native(s, "size", "HISTOGRAM", 6, "") }

var histogramScripts = []script{
	{"classic", "", classic},
	{"custom-buckets", customBuckets, classic},
	{"custom-and-classic", customBuckets + ", always_scrape_classic_histograms: true", classic},
	{"native-failing", nativeHistograms, failing(nativeCounter, http.StatusInternalServerError, 4)},
	{"native-disabled", "", nativeCounter},
	{"native-and-classic", nativeHistograms + ", always_scrape_classic_histograms: true", nativeCounter},
	{"native-bucket-limit", nativeHistograms + ", native_histogram_bucket_limit: 3", nativeCounter},
	{"native-bucket-factor", nativeHistograms + ", native_histogram_min_bucket_factor: 1.1", nativeCounter},
	{"native-growing", nativeHistograms, func(s *scrape) { native(s, "size", "HISTOGRAM", 1+min(s.step, 1), "") }},
	{"native-gauge", nativeHistograms, func(s *scrape) { native(s, "waiting", "GAUGE_HISTOGRAM", 2, "") }},
	{"native-invalid", nativeHistograms, func(s *scrape) {
		if s.in(4) {
			native(s, "size", "HISTOGRAM", 2, "zero_count: 99")
		} else {
			nativeCounter(s)
		}
	}},
	{"native-exemplars", nativeHistograms, func(s *scrape) {
		at := time.UnixMilli(s.near(s.step, recently))
		const exemplar = `exemplars {label {name: "trace" value: "%d"} value: 1 timestamp {seconds: %d nanos: %d}}`
		native(s, "size", "HISTOGRAM", 2, fmt.Sprintf(exemplar, s.step, at.Unix(), at.Nanosecond()))
	}},
	{"type-change", nativeHistograms, func(s *scrape) {
		if s.in(3, 4, 5) {
			native(s, "migrating", "HISTOGRAM", 2, "")
		} else {
			s.family(`name: "migrating" type: GAUGE metric {gauge {value: %d}}`, s.step)
		}
	}},
	{"summary", "", func(s *scrape) {
		s.family(`name: "pause" type: SUMMARY metric {summary {sample_count: %d sample_sum: 2 quantile {quantile: 1 value: 3}}}`, s.step)
	}},
}

var metadataScripts = []script{
	{"openmetrics", "", func(s *scrape) {
		s.line("# TYPE busy_seconds counter\n# UNIT busy_seconds seconds\n# HELP busy_seconds Time at work.")
		s.line(`busy_seconds_total %d # {trace="%d"} 1`, s.step, s.step/2)
		s.line("busy_seconds_created 1000\n# TYPE build info\nbuild_info 1")
		s.endOpenMetrics()
	}},
	{"long-exemplar", "", func(s *scrape) {
		s.line("# TYPE traced counter")
		for _, length := range []int{128, 129} {
			s.line(`traced_total{length="%d"} 1 # {id="%s"} %d`, length, strings.Repeat("é", length-len("id")), s.step)
		}
		s.endOpenMetrics()
	}},
	{"as-gauge", "", func(s *scrape) { s.line("# TYPE ambiguous gauge\nambiguous 1") }},
	{"as-counter", "", func(s *scrape) { s.line("# TYPE ambiguous counter\nambiguous 1") }},
	{"no-series", "", func(s *scrape) { s.line("other 1\n# TYPE unused gauge") }},
	{"renamed", "metric_relabel_configs: [{target_label: __name__, replacement: new_name}]", func(s *scrape) {
		s.line("# TYPE old_name gauge\nold_name 1")
	}},
}
