// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	promscrape "github.com/prometheus/prometheus/scrape"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/scrape"
)

const (
	fleetHost = "fleet"
	fleetIP   = "10.0.9.1"
	// Exporters can also be at one of two other sites.
	eastHost = "east"
	westHost = "west"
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
  - {alert: Alarm, expr: fleet_alarm, for: 30s}
  - {alert: Empty, expr: 'up{job="changing"} unless fleet_value'}
  - {record: 'fleet:scrapes', expr: 'count_over_time(fleet_value{job="fast"}[2m])'}
  - {record: 'fleet:pushes', expr: 'count_over_time(fleet_pushed_total[2m])'}
  - {alert: Pushing, expr: 'rate(fleet_pushed_total[1m]) > 0', for: 15s}
  - {alert: PushedAlarm, expr: 'fleet_pushed_alarm == 1'}
  - {alert: PushesAbsent, expr: 'absent_over_time(fleet_pushed_total{fleet="pushed",instance="sender"}[45s])'}
  - {alert: PushesUnrecorded, expr: 'time() - timestamp(fleet:pushes) > 40'}
  - {alert: Mixed, expr: '{__name__=~"up|fleet_pushed_total",instance=~"changing/.*|sender"} == 0'}
`
)

var siteIPs = map[string]string{fleetHost: fleetIP, eastHost: "10.0.9.2", westHost: "10.0.9.3"}

// period is a time range that excludes its end. The zero value is empty.
type period struct{ from, to time.Time }

// forever ends a period that outlasts the run.
var forever = simulationStart.AddDate(10, 0, 0)

func (p period) contains(t time.Time) bool { return !t.Before(p.from) && t.Before(p.to) }
func (p period) overlaps(q period) bool    { return p.from.Before(q.to) && q.from.Before(p.to) }
func (p period) String() string            { return clockTime(p.from) + " to " + clockTime(p.to) }

// fleetJob is a kind of exporter.
type fleetJob struct {
	name                     string
	targets                  int
	interval, timeout, takes time.Duration
	serial                   bool // It serves one request at a time, even if the client has gone.
	dead                     bool
	lag                      time.Duration // If set, it also exposes fleet_lagging, with a timestamp of this age.
	site                     string        // Its host, if that is not fleetHost.
	filler                   int           // The number of further series, whose values compress badly.
}

func (j fleetJob) host() string { return cmp.Or(j.site, fleetHost) }

// isFrequent reports whether the job's series stay in instant queries between two scrapes.
func (j fleetJob) isFrequent() bool { return j.interval < 5*time.Minute }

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

// fleet is an ordinary installation, which runs beside the targets and rules of a scenario. Besides
// its exporters, it has a sender and a federating reader. All its series and alerts have the label
// "fleet". world.compareNodes checks it; see fleet_checks_test.go and fleet_reference_test.go.
type fleet struct {
	w         *world
	jobs      []fleetJob
	start     time.Time
	exporters map[string]*exporter // By instance.
	server    *http.Server
	unused    unusedConnections
	// startClients starts the sender and the reader. It is called once the machines exist.
	startClients func()
	outage       *fleetOutage // Set only by runOutage.

	mu          sync.Mutex // Protects the fields below, and those of the exporters.
	alerts      map[fleetAlert][]fleetNotification
	faults      []fleetFault
	expected    *fleetFault // See expect.
	pushes      []fleetPush
	pushedAlarm period
	answers     []fleetAnswer
	findings    map[string]int // By check.
}

type exporter struct {
	fleetJob
	offset               time.Duration // Of its intervals.
	busySince, busyUntil time.Time
	requests             []fleetRequest
	down                 period               // When it fails, unless it is dead anyway.
	alarm                period               // When it exposes fleet_alarm.
	exposed              map[fleetSeries]bool // The series of all its requests.
}

type fleetRequest struct {
	at        time.Time
	ip        string
	busySince time.Time     // Since when a serial exporter has had no pause.
	answered  time.Time     // Zero if the client has given up.
	series    []fleetSeries // Those that the readers select. Empty if the exporter was down.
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
	f.unused.since = map[net.Conn]time.Time{}
	f.server = &http.Server{Handler: mux, ConnState: f.unused.track}
	for host, ip := range siteIPs {
		l, err := w.net.Host(host, ip).Listen(ip + ":80")
		require.NoError(w, err)
		go func() { _ = f.server.Serve(l) }() // Serve returns ErrServerClosed.
	}
	ctx, cancel := context.WithCancel(w.Context())
	var clients sync.WaitGroup
	f.startClients = func() {
		clients.Go(func() { f.push(ctx) })
		clients.Go(func() { f.federateRegularly(ctx) })
	}
	w.fleet = f
	return func() {
		cancel()
		clients.Wait()
		_ = f.server.Close()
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
		if !j.isFrequent() {
			class = "rare"
		}
		fmt.Fprintf(&text, "- job_name: %s\n  scrape_interval: %s\n  scrape_timeout: %s\n  static_configs:\n", j.name, j.interval, j.timeout)
		for i := range j.targets {
			fmt.Fprintf(&text, "  - {targets: ['%s:80'], labels: {fleet: %s, instance: %[3]s/%[4]d, __param_id: %[3]s/%[4]d}}\n", siteIPs[j.host()], class, j.name, i)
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
		f.startClients()
	}
	own := f.config()
	alertmanager := own.AlertingConfig.AlertmanagerConfigs[0]
	drop := *alertmanager.AlertRelabelConfigs[0]
	drop.Action = relabel.Drop
	for _, other := range c.AlertingConfig.AlertmanagerConfigs {
		other.AlertRelabelConfigs = append(other.AlertRelabelConfigs, &drop)
		if d, ok := other.ServiceDiscoveryConfigs[0].(*simDiscovery); ok { // The two fail together.
			alertmanager.ServiceDiscoveryConfigs = discovery.Configs{&simDiscovery{Addresses: []string{fleetIP + ":80"}, EmptyIf: d.EmptyIf}}
		}
	}
	c.AlertingConfig.AlertmanagerConfigs = append(c.AlertingConfig.AlertmanagerConfigs, alertmanager)
	c.ScrapeConfigs, c.RuleFiles = append(c.ScrapeConfigs, own.ScrapeConfigs...), append(c.RuleFiles, "fleet.yml")
}

// createExporters computes the offset of each target.
func (f *fleet) createExporters(global config.GlobalConfig) {
	b := labels.NewBuilder(labels.EmptyLabels())
	for i, job := range f.config().ScrapeConfigs {
		for _, group := range job.ServiceDiscoveryConfigs[0].(discovery.StaticConfig) {
			for _, own := range group.Targets {
				ls, err := promscrape.PopulateLabels(b, job, own, group.Labels)
				require.NoError(f.w, err)
				url := promscrape.NewTarget(ls, job, own, group.Labels).URL()
				offset := scrape.Offset(ls, url, time.Duration(job.ScrapeInterval), global.ExternalLabels)
				f.exporters[ls.Get("instance")] = &exporter{fleetJob: f.jobs[i], offset: offset, exposed: map[fleetSeries]bool{}}
			}
		}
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
	number, series := len(e.requests), e.seriesAt(id, now)
	e.requests = append(e.requests, fleetRequest{at: now, ip: ip, busySince: e.busySince, series: series})
	for _, s := range series {
		e.exposed[s] = true
	}
	end := now.Add(e.takes)
	if e.serial {
		end = latest(now, e.busyUntil).Add(e.takes)
		e.busyUntil = end
	}
	f.mu.Unlock()
	pause(r.Context(), time.Until(end))
	if r.Context().Err() == nil {
		f.mu.Lock()
		e.requests[number].answered = time.Now()
		f.mu.Unlock()
	}
	if len(series) == 0 {
		w.WriteHeader(http.StatusServiceUnavailable)
		return
	}
	for _, s := range series {
		fmt.Fprintf(w, "%s{incident=%q} 1\n", s.name, s.incident)
	}
	if e.lag != 0 {
		fmt.Fprintln(w, "fleet_lagging 1", now.Add(-e.lag).Truncate(e.interval).UnixMilli())
	}
	for i := range e.filler {
		fmt.Fprintf(w, "fleet_filler{i=\"%d\"} %g\n", i, fillerValue(i, now))
	}
}

func fillerValue(series int, at time.Time) float64 {
	return math.Sin(float64(at.Unix() + int64(series)))
}

func (e *exporter) isDown(at time.Time) bool { return e.dead || e.down.contains(at) }

// seriesAt returns the series for the readers that e exposes at the given time.
func (e *exporter) seriesAt(instance string, now time.Time) []fleetSeries {
	if e.isDown(now) {
		return nil
	}
	series := []fleetSeries{{instance, "fleet_value", ""}}
	if e.alarm.contains(now) {
		series = append(series, fleetSeries{instance, "fleet_alarm", ""})
	}
	for at := now.Truncate(time.Minute); instance == "fast/0" && now.Sub(at) < fleetIncidentLength; at = at.Add(-time.Minute) {
		series = append(series, fleetSeries{instance, "fleet_incident", strconv.FormatInt(at.Unix(), 10)})
	}
	return series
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
