// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fake provides the services around a monitoring server for tests and benchmarks with real
// processes: scrape targets, an Alertmanager and a remote-write endpoint. Each listens on loopback
// until Close, and is safe for concurrent use.
package fake

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"time"
)

// Targets is an HTTP proxy that responds for all scrape targets itself. The targets thus need no
// loopback addresses, which a cluster treats as different on each machine.
type Targets struct{ *httptest.Server }

// NewTargets returns targets with the given number of series of the counter http_requests_total.
// The series have ten values of the label code for each of the paths /p0, /p1 and so on.
func NewTargets(series int) *Targets {
	names, began := make([]string, series), time.Now()
	for i := range names {
		names[i] = fmt.Sprintf(`http_requests_total{code="%d",path="/p%d"} `, 200+i%10, i/10)
	}
	return &Targets{httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		value := strconv.Itoa(int(time.Since(began).Seconds())) + "\n"
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		_, _ = fmt.Fprint(w, strings.Join(names, value), value) // A failed scrape shows in up.
	}))}
}

// ScrapeConfig returns an element of scrape_configs for a job with n targets.
func (t *Targets) ScrapeConfig(job string, n int) string {
	hosts := make([]string, n)
	for i := range hosts {
		hosts[i] = fmt.Sprintf("'%s-%d.test:80'", job, i)
	}
	return fmt.Sprintf("{job_name: %s, proxy_url: %q, static_configs: [{targets: [%s]}]}", job, t.URL, strings.Join(hosts, ", "))
}
