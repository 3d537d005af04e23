// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// rulePeriod is the time after which the results of testdata/rules.yml repeat.
const rulePeriod = 30 * time.Second

// recorderOptions has the settings of each remote_write endpoint.
var recorderOptions = map[string]string{
	"v1":         "metadata_config: {send_interval: 10s}",
	"v1-all":     "send_exemplars: true, send_native_histograms: true",
	"v1-classic": "send_native_histograms: true, convert_nhcb_to_classic: true",
	"v1-filtered": "queue_config: {min_shards: 3, sample_age_limit: 10m}, " +
		"write_relabel_configs: [{action: drop, source_labels: [__name__], regex: 'scrape_.*'}, {action: labeldrop, regex: site}]",
	"v2": "send_exemplars: true, protobuf_message: io.prometheus.write.v2.Request",
}

func TestScripts(t *testing.T) {
	t.Parallel()
	for name, window := range map[string]string{"in order": noWindow, "out-of-order window": withWindow} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testScripts(t, window)
		})
	}
}

func testScripts(t *testing.T, window string) {
	cluster, prometheus := startScripted(t, startCluster, window), startScripted(t, startPrometheus, window)
	both := []*scriptedSide{cluster, prometheus}
	for _, s := range both {
		s.reload(t, s.config)
	}
	awaitScrapes := func(what string, condition func(*history) bool) {
		for _, s := range both {
			await(t, waitTimeout, what+" of "+s.name, func() error { return s.targets.checkAll(condition) })
		}
	}
	// Targets move between the nodes while those reload and discover them one by one.
	settled := time.Now().Add(3 * interval).UnixMilli()
	awaitScrapes("the first scrapes", func(h *history) bool { return h.lastIdle > settled })
	for _, s := range both {
		s.targets.begin()
	}
	awaitScrapes("the last scrapes", func(h *history) bool { return len(h.times) > steps+1 })
	end := time.Now()
	for _, s := range both {
		// After two batch deadlines, the other shards have sent their older samples too.
		await(t, waitTimeout, "remote_write of "+s.name, func() error { return s.recorder.checkReceived(end.Add(2 * interval)) })
		checkSharedTargets(t, s.side)
	}
	compare(t, window, observe(t, cluster, end), observe(t, prometheus, end))
}

// scriptedSide is a side with its own targets and endpoints.
type scriptedSide struct {
	*side
	targets    *scriptedTargets
	recorder   *recorder
	failureLog string
	config     string
}

// startScripted starts a side without its targets and rules, which a reload with config adds.
func startScripted(t *testing.T, start func(*testing.T, string) *side, window string) *scriptedSide {
	s := &scriptedSide{
		targets: startScriptedTargets(t), recorder: startRecorder(t),
		failureLog: filepath.Join(t.TempDir(), "failures.log"),
	}
	initial := fmt.Sprintf(`
global: {scrape_interval: %s, evaluation_interval: %[1]s, external_labels: {site: test}, scrape_failure_log_file: %q}
storage: {tsdb: {out_of_order_time_window: %s}}
remote_write:
`, interval, s.failureLog, window)
	for name, options := range recorderOptions {
		initial += fmt.Sprintf("- {name: %s, url: '%s/%[1]s', %[3]s}\n", name, s.recorder.URL, options)
	}
	rules, err := filepath.Abs("testdata/rules.yml")
	require.NoError(t, err)
	jobs := s.targets.scrapeConfigs() + startSharedTargets(t).scrapeConfigs()
	s.config = fmt.Sprintf("%srule_files: [%q]\nscrape_configs:\n%s", initial, rules, jobs)
	s.side = start(t, initial)
	return s
}

// recorder accepts and keeps the requests for all endpoints in recorderOptions.
type recorder struct {
	*httptest.Server

	mu       sync.Mutex // Protects requests.
	requests map[string][]*writeRequest
}

func startRecorder(t *testing.T) *recorder {
	rec := &recorder{requests: map[string][]*writeRequest{}}
	rec.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		request, err := decodeWrite(r.Header, readBody(r))
		if !assert.NoError(t, err) {
			return
		}
		request.confirm(w.Header())
		rec.mu.Lock()
		defer rec.mu.Unlock()
		name := r.URL.Path[1:]
		rec.requests[name] = append(rec.requests[name], request)
	}))
	t.Cleanup(rec.Close)
	return rec
}

func (r *recorder) received(endpoint string) []*writeRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.requests[endpoint]
}

// checkReceived returns an error unless every endpoint has a sample from after a time.
func (r *recorder) checkReceived(after time.Time) error {
	isRecent := func(w *writeRequest) bool { return w.newest() > after.UnixMilli() }
	for name := range recorderOptions {
		if !slices.ContainsFunc(r.received(name), isRecent) {
			return fmt.Errorf("the endpoint %s is behind", name)
		}
	}
	return nil
}
