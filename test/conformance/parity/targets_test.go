// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/stretchr/testify/assert"
	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/prototext"

	"github.com/deucaliondb/deucalion/test/framework/fake"
)

// steps is the number of scrapes in a script. Before and after them, a target exposes nothing.
// Scripts advance by request and not by time, so a skipped scrape changes nothing.
const steps = 10

// A script is a job with one target.
type script struct {
	job     string
	options string // Further fields of the scrape configuration.
	respond func(*scrape)
}

// scriptedTargets serves all scripts to one side.
type scriptedTargets struct {
	*fake.Targets

	mu      sync.Mutex // Protects the fields below, and the histories.
	begun   bool
	history map[string]*history
}

// history records the scrapes of one script.
type history struct {
	lastIdle   int64            // When the last request before the script arrived.
	times      []int64          // When the request of each step arrived.
	timestamps map[int64]string // The names of the explicit timestamps.
	requests   []string
}

func startScriptedTargets(t *testing.T) *scriptedTargets {
	targets := &scriptedTargets{history: map[string]*history{}}
	byHost := map[string]script{}
	for _, s := range scripts {
		byHost[s.job+".test:80"] = s
		targets.history[s.job] = &history{timestamps: map[int64]string{}}
	}
	targets.Targets = fake.ServeTargets(func(w http.ResponseWriter, r *http.Request) {
		s := &scrape{t: t, status: http.StatusOK, header: w.Header()}
		if r.URL.Path == "/moved" {
			s.line("redirected 1")
		} else {
			targets.advance(byHost[r.Host], r, s)
		}
		if s.hang {
			<-r.Context().Done()
		}
		w.WriteHeader(s.status)
		_, _ = s.body.WriteTo(w) // A failed scrape shows in up.
	})
	t.Cleanup(targets.Close)
	return targets
}

func (ts *scriptedTargets) scrapeConfigs() (yaml string) {
	for _, s := range scripts {
		yaml += fmt.Sprintf("- {job_name: %s, proxy_url: %q, static_configs: [{targets: ['%[1]s.test:80']}], %[3]s}\n", s.job, ts.URL, s.options)
	}
	return yaml
}

func (ts *scriptedTargets) begin() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.begun = true
}

func (ts *scriptedTargets) advance(script script, r *http.Request, s *scrape) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	h := ts.history[script.job]
	if !ts.begun {
		h.lastIdle = time.Now().UnixMilli()
		return
	}
	s.step, s.history = len(h.times), h
	h.times = append(h.times, time.Now().UnixMilli())
	if s.step >= steps {
		return
	}
	h.requests = append(h.requests, r.Method+" "+r.URL.String())
	for name, values := range r.Header {
		h.requests = append(h.requests, fmt.Sprint(name, ": ", values))
	}
	script.respond(s)
}

// checkAll returns an error unless the history of every script meets the condition.
func (ts *scriptedTargets) checkAll(condition func(*history) bool) error {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for job, h := range ts.history {
		if !condition(h) {
			return fmt.Errorf("the job %s has too few scrapes", job)
		}
	}
	return nil
}

// nameTime returns a name for a timestamp that is the same on both sides: the name of an explicit
// timestamp, or the step whose scrape began at that time. ok is false for a time outside the script.
func (ts *scriptedTargets) nameTime(job string, ms int64) (name string, ok bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	h := ts.history[job]
	if h == nil {
		return "unknown job", true
	}
	name, ok = h.timestamps[ms]
	if ok {
		return name, true
	}
	step, _ := slices.BinarySearch(h.times, ms)
	return fmt.Sprint(step), ms > h.lastIdle && step <= steps+1
}

// scrape is the response to one step of a script.
type scrape struct {
	t       *testing.T
	step    int
	history *history

	status int
	header http.Header
	body   bytes.Buffer
	hang   bool // Whether to wait for the scrape's timeout.
}

// in reports whether the scrape is one of the given steps.
func (s *scrape) in(steps ...int) bool { return slices.Contains(steps, s.step) }

func (s *scrape) line(format string, args ...any) {
	fmt.Fprintf(&s.body, format+"\n", args...)
}

// near returns an explicit timestamp relative to the request of this or an earlier step. Its name
// has the form "3-2s".
func (s *scrape) near(step int, offset time.Duration) int64 {
	ms := s.history.times[step] + offset.Milliseconds()
	s.history.timestamps[ms] = strings.Replace(fmt.Sprint(step, "+", offset), "+-", "-", 1)
	return ms
}

// endOpenMetrics declares that the preceding lines are in the OpenMetrics format.
func (s *scrape) endOpenMetrics() {
	s.header.Set("Content-Type", "application/openmetrics-text; version=1.0.0")
	s.line("# EOF")
}

// family exposes a metric family as protobuf, given its text form.
func (s *scrape) family(format string, args ...any) {
	s.header.Set("Content-Type", "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited")
	var family dto.MetricFamily
	assert.NoError(s.t, prototext.Unmarshal(fmt.Appendf(nil, format, args...), &family))
	_, err := protodelim.MarshalTo(&s.body, &family)
	assert.NoError(s.t, err)
}
