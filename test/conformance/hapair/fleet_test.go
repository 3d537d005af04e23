// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package hapair

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// The intervals of jobs and rule groups: Debian's setting, and Prometheus's default.
const (
	shortInterval = 15 * time.Second
	longInterval  = time.Minute
)

// A job is a set of remote targets that behave alike.
type job struct {
	name     string
	targets  int
	interval time.Duration
	// latency makes the targets blackbox probes of a backend that takes this long. Without it, they
	// are node exporters.
	latency time.Duration
	serial  bool // Each target serves one request at a time.
	dead    bool // Each target closes the connection without a response.
}

// causesJob exports the conditions on which the incidents alert.
var causesJob = job{name: "causes", targets: 1, interval: shortInterval}

// siteJob has the targets that share a rack or a site with some machines. They have their own port,
// so that a packet filter can tell them apart.
var siteJob = job{name: "site", targets: 6, interval: shortInterval}

// jobs has enough slow targets that a fault almost always interrupts a scrape.
var jobs = []job{
	{name: "node-15s", targets: 9, interval: shortInterval},
	{name: "node-1m", targets: 6, interval: longInterval},
	{name: "slow-15s", targets: 9, interval: shortInterval, latency: 7 * time.Second},
	{name: "slow-1m", targets: 9, interval: longInterval, latency: 20 * time.Second},
	{name: "serial", targets: 4, interval: shortInterval, latency: 4 * time.Second, serial: true},
	{name: "dead-15s", targets: 1, interval: shortInterval, dead: true},
	{name: "dead-1m", targets: 1, interval: longInterval, dead: true},
	causesJob,
}

func (j job) instances() []string {
	names := make([]string, j.targets)
	for i := range names {
		names[i] = fmt.Sprintf("%s-%d", j.name, i)
	}
	return names
}

// exporters holds the addresses of the programs that all fleets share.
type exporters struct{ node, blackbox, backend string }

func startExporters(t *testing.T) exporters {
	backend := serve(t, "127.0.0.1", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		latency, err := time.ParseDuration(r.FormValue("latency"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		select {
		case <-time.After(latency):
		case <-r.Context().Done():
		}
	}))
	config := writeFile(t, "blackbox.yml", "modules: {http_2xx: {prober: http}}")
	blackbox := harness.PrepareProgram(t, harness.Installed(t, "prometheus-blackbox-exporter"), func(addr string) []string {
		return []string{"--web.listen-address=" + addr, "--config.file=" + config}
	})
	node := harness.PrepareProgram(t, harness.Installed(t, "prometheus-node-exporter"), nodeExporterFlags)
	require.NoError(t, blackbox.Start())
	require.NoError(t, node.Start())
	return exporters{node: node.Addr, blackbox: blackbox.Addr, backend: backend}
}

// nodeExporterFlags enables only one collector, to save CPU time.
func nodeExporterFlags(addr string) []string {
	return []string{
		"--web.listen-address=" + addr, "--web.disable-exporter-metrics",
		"--collector.disable-defaults", "--collector.loadavg",
	}
}

// handler returns one target of the job.
func (e exporters) handler(j job) http.Handler {
	abort := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	if j.dead {
		return http.HandlerFunc(abort)
	}
	upstream := &url.URL{Scheme: "http", Host: e.node, Path: "/metrics"}
	if j.latency > 0 {
		query := url.Values{"target": {fmt.Sprintf("http://%s/?latency=%s", e.backend, j.latency)}}
		upstream = &url.URL{Scheme: "http", Host: e.blackbox, Path: "/probe", RawQuery: query.Encode()}
	}
	proxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL = upstream
			r.Out.Header.Set("Accept-Encoding", "identity") // Saves CPU time.
		},
		ErrorHandler: func(w http.ResponseWriter, r *http.Request, _ error) { abort(w, r) },
	}
	if !j.serial {
		return proxy
	}
	var busy sync.Mutex
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		busy.Lock()
		defer busy.Unlock()
		// Like a single-threaded exporter, stay busy even if the client gives up.
		done := time.Now().Add(j.latency)
		defer sleepUntil(done)
		proxy.ServeHTTP(w, r)
	})
}

// A request is the arrival of a scrape at a target.
type request struct {
	at   time.Time
	from string // The IP address of the machine.
}

func (r request) String() string { return r.from + " at " + clock(r.at) }

// A fleet serves the remote targets of one deployment, and records their requests.
type fleet struct {
	jobs           []job
	addr, siteAddr string
	siteIsDown     atomic.Bool

	mu       sync.Mutex
	requests map[string][]request // By instance.
	faultAt  time.Time            // Zero until the fault is scheduled.
}

func startFleet(t *testing.T, ip string, e exporters, withSite bool) *fleet {
	f := &fleet{jobs: jobs, requests: map[string][]request{}}
	if withSite {
		f.jobs = slices.Concat(jobs, []job{siteJob})
	}
	mux := http.NewServeMux()
	for _, j := range f.jobs {
		for _, instance := range j.instances() {
			target := e.handler(j)
			if j == causesJob {
				target = http.HandlerFunc(f.serveCauses)
			}
			mux.HandleFunc("/"+instance, func(w http.ResponseWriter, r *http.Request) {
				f.record(instance, r)
				if j == siteJob && f.siteIsDown.Load() {
					panic(http.ErrAbortHandler)
				}
				target.ServeHTTP(w, r)
			})
		}
	}
	f.addr, f.siteAddr = serve(t, ip, mux), serve(t, ip, mux)
	return f
}

func (f *fleet) record(instance string, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.requests[instance] = append(f.requests[instance], request{at: time.Now(), from: remoteIP(r)})
}

func (f *fleet) requestsIn(instance string, s span) []request {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.requests[instance]), func(r request) bool { return !s.contains(r.at) })
}

func (f *fleet) scheduleIncidents(faultAt time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faultAt = faultAt
}

func (f *fleet) serveCauses(w http.ResponseWriter, _ *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()
	w.Header().Set("Content-Type", "text/plain; version=0.0.4")
	for _, i := range incidents {
		value := 0
		if i.cause(f.faultAt).contains(time.Now()) {
			value = 1
		}
		fmt.Fprintf(w, "cause{of=%q} %d\n", i.name, value)
	}
}

func (f *fleet) scrapeConfigs() string {
	var b strings.Builder
	for _, j := range f.jobs {
		timeout, addr := j.interval*2/3, f.addr
		if j == siteJob {
			addr = f.siteAddr
		}
		fmt.Fprintf(&b, "- job_name: %s\n  scrape_interval: %s\n  scrape_timeout: %s\n  static_configs:\n", j.name, j.interval, timeout)
		for _, instance := range j.instances() {
			fmt.Fprintf(&b, "  - {targets: [%q], labels: {instance: %s, __metrics_path__: /%[2]s}}\n", addr, instance)
		}
	}
	return b.String()
}

// serve runs h on a free port of ip until the test finishes, and returns its address.
func serve(t *testing.T, ip string, h http.Handler) string {
	listener, err := net.Listen("tcp", ip+":0")
	require.NoError(t, err)
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return listener.Addr().String()
}

func remoteIP(r *http.Request) string {
	ip, _, _ := strings.Cut(r.RemoteAddr, ":")
	return ip
}

func writeFile(t *testing.T, name, content string) string {
	path := filepath.Join(t.TempDir(), name)
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}
