// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fake provides the services around a monitoring server for tests and benchmarks with real
// processes: scrape targets, an Alertmanager and a remote-write endpoint. Each listens on loopback
// until Close, and is safe for concurrent use.
package fake

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Targets serves any number of scrape targets, and records their scrapes. It can be scraped directly,
// or be used as an HTTP proxy that responds for all targets itself. Proxied targets have the same
// names in every run, and need no loopback addresses, which a cluster treats as different on each
// machine.
type Targets struct {
	*httptest.Server

	mu      sync.Mutex // Protects scrapes.
	scrapes map[string][]Scrape
}

// Scrape is one request to a target.
type Scrape struct {
	Node string // The argument of ProxyEnv, or "" if the scraper does not use it.
	At   time.Time
}

// ServeTargets returns targets whose responses come from page. The content type defaults to the
// text format.
func ServeTargets(page http.HandlerFunc) *Targets {
	t := &Targets{scrapes: map[string][]Scrape{}}
	t.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.record(r)
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		page(w, r)
	}))
	return t
}

// StaticTargets returns targets that always expose the same page.
func StaticTargets(page string) *Targets {
	return ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(page)))
		_, _ = io.WriteString(w, page) // A failed scrape shows in up.
	})
}

// NewTargets returns targets with the given number of series of the counter http_requests_total.
// The series have ten values of the label code for each of the paths /p0, /p1 and so on.
func NewTargets(series int) *Targets {
	names, began := make([]string, series), time.Now()
	for i := range names {
		names[i] = fmt.Sprintf(`http_requests_total{code="%d",path="/p%d"} `, 200+i%10, i/10)
	}
	return ServeTargets(func(w http.ResponseWriter, _ *http.Request) {
		value := strconv.Itoa(int(time.Since(began).Seconds())) + "\n"
		_, _ = fmt.Fprint(w, strings.Join(names, value), value) // A failed scrape shows in up.
	})
}

// ScrapeConfig returns an element of scrape_configs for a job with n targets.
func (t *Targets) ScrapeConfig(job string, n int) string {
	hosts := make([]string, n)
	for i := range hosts {
		hosts[i] = fmt.Sprintf("'%s-%d.test:80'", job, i)
	}
	return fmt.Sprintf("{job_name: %s, proxy_url: %q, static_configs: [{targets: [%s]}]}", job, t.URL, strings.Join(hosts, ", "))
}

// ProxyEnv returns the environment variable that makes a node scrape through t under the given
// name. The scrape job must set proxy_from_environment.
func (t *Targets) ProxyEnv(node string) string {
	return fmt.Sprintf("HTTP_PROXY=http://%s:x@%s", node, t.Listener.Addr())
}

func (t *Targets) record(r *http.Request) {
	credentials := http.Request{Header: http.Header{"Authorization": r.Header["Proxy-Authorization"]}}
	node, _, _ := credentials.BasicAuth()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.scrapes[r.Host] = append(t.scrapes[r.Host], Scrape{node, time.Now()})
}

// Since returns the scrapes after a time, in order, by the target's address.
func (t *Targets) Since(at time.Time) map[string][]Scrape {
	t.mu.Lock()
	defer t.mu.Unlock()
	recent := map[string][]Scrape{}
	for target, scrapes := range t.scrapes {
		for _, s := range scrapes {
			if s.At.After(at) {
				recent[target] = append(recent[target], s)
			}
		}
	}
	return recent
}
