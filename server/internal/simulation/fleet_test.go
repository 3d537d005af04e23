// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/prompatch"
)

const (
	fleetHost = "fleet"
	fleetIP   = "10.0.9.1"
	// The exporter "fast/0" starts an incident every minute.
	fleetIncidentLength = 3 * time.Minute
	fleetRules          = `
groups:
- name: fleet
  interval: 15s
  rules:
  - {alert: Down, expr: 'up{fleet="frequent"} == 0'}
  - {alert: Standing, expr: 'fleet_value{fleet="frequent"}', for: 15s}
  - {alert: Incident, expr: fleet_incident, for: 1m}
`
)

// fleetJob is a kind of exporter.
type fleetJob struct {
	name                     string
	targets                  int
	interval, timeout, takes time.Duration
	serial                   bool // It serves one request at a time, even if the client has gone.
	dead                     bool
	lag                      time.Duration // If set, it also exposes fleet_lagging, with a timestamp of this age.
}

// The long intervals have more targets, so that some are due during each fault.
var fleetJobs = []fleetJob{
	{name: "fast", targets: 3, interval: 15 * time.Second, timeout: 10 * time.Second},
	{name: "fastest", targets: 3, interval: 10 * time.Second, timeout: 10 * time.Second},
	{name: "serial", targets: 3, interval: 15 * time.Second, timeout: 10 * time.Second, takes: 7 * time.Second, serial: true},
	{name: "slow", targets: 6, interval: time.Minute, timeout: 55 * time.Second, takes: 40 * time.Second},
	{name: "rare", targets: 10, interval: 5 * time.Minute, timeout: time.Minute, takes: 20 * time.Second},
	{name: "hourly", targets: 30, interval: time.Hour, timeout: time.Minute, takes: 30 * time.Second},
	{name: "broken", targets: 2, interval: 15 * time.Second, timeout: 10 * time.Second, dead: true},
	{name: "hanging", targets: 2, interval: time.Minute, timeout: 10 * time.Second, takes: 20 * time.Second, dead: true},
}

// fleet is an ordinary installation, which runs beside the targets and rules of a scenario. All its
// series and alerts have the label "fleet". world.compareNodes checks it; see fleet_checks_test.go.
type fleet struct {
	w         *world
	jobs      []fleetJob
	start     time.Time
	exporters map[string]*exporter // By instance.
	server    *http.Server
	unused    sync.Map // The open connections that have sent no request yet.

	mu       sync.Mutex // Protects the fields below, and those of the exporters.
	alerts   map[fleetAlert][]fleetNotification
	faults   []fleetFault
	expected *fleetFault // See expect.
}

type exporter struct {
	fleetJob
	offset               time.Duration // Of its intervals.
	busySince, busyUntil time.Time
	requests             []fleetRequest
}

type fleetRequest struct {
	at        time.Time
	ip        string
	busySince time.Time // Since when a serial exporter has had no pause.
}

type fleetAlert struct{ Alertname, Instance, Incident string }

type fleetNotification struct {
	Labels           fleetAlert
	StartsAt, EndsAt time.Time
	received         time.Time
}

// startFleet must be called before the nodes start.
func (w *world) startFleet(jobs []fleetJob) (stop func()) {
	f := &fleet{w: w, jobs: jobs, start: time.Now(), exporters: map[string]*exporter{}, alerts: map[fleetAlert][]fleetNotification{}}
	require.NoError(w, os.WriteFile("fleet.yml", []byte(fleetRules), 0o644))
	mux := http.NewServeMux()
	mux.HandleFunc("/metrics", f.serveMetrics)
	mux.HandleFunc("/api/v2/alerts", f.receiveAlerts)
	l, err := w.net.Host(fleetHost, fleetIP).Listen(fleetIP + ":80")
	require.NoError(w, err)
	f.server = &http.Server{Handler: mux, ConnState: f.trackUnused}
	go func() { _ = f.server.Serve(l) }() // Serve returns ErrServerClosed.
	w.fleet = f
	return func() { _ = f.server.Close() }
}

func (f *fleet) trackUnused(c net.Conn, state http.ConnState) {
	if state == http.StateNew {
		f.unused.Store(c, true)
	} else {
		f.unused.Delete(c)
	}
}

func (f *fleet) config() *config.Config {
	var text strings.Builder
	fmt.Fprintf(&text, `alerting: {alertmanagers: [{static_configs: [{targets: ['%s:80']}],
  alert_relabel_configs: [{action: keep, source_labels: [fleet], regex: .+}]}]}
scrape_configs:
`, fleetIP)
	for _, j := range f.jobs {
		class := "frequent"
		if j.interval >= 5*time.Minute { // Its series vanish from instant queries, in Prometheus too.
			class = "rare"
		}
		fmt.Fprintf(&text, "- job_name: %s\n  scrape_interval: %s\n  scrape_timeout: %s\n  static_configs:\n", j.name, j.interval, j.timeout)
		for i := range j.targets {
			fmt.Fprintf(&text, "  - {targets: ['%s:80'], labels: {fleet: %s, instance: %[3]s/%[4]d, __param_id: %[3]s/%[4]d}}\n", fleetIP, class, j.name, i)
		}
	}
	c, err := config.Load(text.String(), slog.New(slog.DiscardHandler))
	require.NoError(f.w, err)
	return c
}

// addTo adds the fleet to the configuration of a scenario, whose Alertmanagers do not get its alerts.
func (f *fleet) addTo(c *config.Config) {
	if len(f.exporters) == 0 {
		f.createExporters(c.GlobalConfig)
	}
	own := f.config()
	alertmanager := own.AlertingConfig.AlertmanagerConfigs[0]
	drop := *alertmanager.AlertRelabelConfigs[0]
	drop.Action = relabel.Drop
	for _, other := range c.AlertingConfig.AlertmanagerConfigs {
		other.AlertRelabelConfigs = append(other.AlertRelabelConfigs, &drop)
		if d, ok := other.ServiceDiscoveryConfigs[0].(*simDiscovery); ok { // The two fail together.
			alertmanager.ServiceDiscoveryConfigs = discovery.Configs{&simDiscovery{[]string{fleetIP + ":80"}, d.empty}}
		}
	}
	c.AlertingConfig.AlertmanagerConfigs = append(c.AlertingConfig.AlertmanagerConfigs, alertmanager)
	c.ScrapeConfigs, c.RuleFiles = append(c.ScrapeConfigs, own.ScrapeConfigs...), append(c.RuleFiles, "fleet.yml")
}

// createExporters asks a scrape manager for the offset of each target.
func (f *fleet) createExporters(global config.GlobalConfig) {
	options, c := &scrape.Options{InitialScrapeOffset: prompatch.NeverScrape}, f.config()
	require.NoError(f.w, prompatch.SetScrapeHostname(options, "deucalion"))
	m, err := scrape.NewManager(options, nil, nil, nil, delayedAppendable{}, prometheus.NewRegistry())
	require.NoError(f.w, err)
	defer m.Stop()
	c.GlobalConfig = global // The offsets depend on the external labels.
	require.NoError(f.w, m.ApplyConfig(c))
	sets, jobs := map[string][]*targetgroup.Group{}, map[string]fleetJob{}
	for i, j := range f.jobs {
		sets[j.name], jobs[j.name] = c.ScrapeConfigs[i].ServiceDiscoveryConfigs[0].(discovery.StaticConfig), j
	}
	loops, err := prompatch.SyncScrapeLoops(m, sets)
	require.NoError(f.w, err)
	for _, idle := range loops {
		l, err := idle.Control(f, nil)
		require.NoError(f.w, err)
		f.exporters[l.Target.GetValue("instance")] = &exporter{fleetJob: jobs[l.Job], offset: l.Offset}
	}
}

func (f *fleet) serveMetrics(w http.ResponseWriter, r *http.Request) {
	id, now := r.FormValue("id"), time.Now()
	ip, _, _ := net.SplitHostPort(r.RemoteAddr)
	e := f.exporters[id]
	f.mu.Lock()
	if now.After(e.busyUntil) {
		e.busySince = now
	}
	e.requests = append(e.requests, fleetRequest{now, ip, e.busySince})
	end := now.Add(e.takes)
	if e.serial {
		end = latest(now, e.busyUntil).Add(e.takes)
		e.busyUntil = end
	}
	f.mu.Unlock()
	pause(r.Context(), time.Until(end))
	if e.dead {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "fleet_value 1")
	if e.lag != 0 {
		fmt.Fprintln(w, "fleet_lagging 1", now.Add(-e.lag).Truncate(e.interval).UnixMilli())
	}
	for at := now.Truncate(time.Minute); id == "fast/0" && now.Sub(at) < fleetIncidentLength; at = at.Add(-time.Minute) {
		fmt.Fprintf(w, "fleet_incident{incident=\"%d\"} 1\n", at.Unix())
	}
}

func (f *fleet) receiveAlerts(_ http.ResponseWriter, r *http.Request) {
	var all []fleetNotification
	if err := json.NewDecoder(r.Body).Decode(&all); err != nil {
		return // The sender has disconnected.
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, n := range all {
		n.received = time.Now()
		f.alerts[n.Labels] = append(f.alerts[n.Labels], n)
	}
}
