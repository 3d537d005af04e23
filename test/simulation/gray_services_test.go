// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/storage/remote"
)

// service is a kind of server outside the cluster. Its value is the name of its simulated host.
type service string

const (
	scrapeTargets service = "targets"
	alertmanager  service = "Alertmanager"
	remoteStore   service = "remote_write endpoint"
)

const (
	grayTargets   = 18 // enough for every node to own some
	remoteStoreIP = "10.0.3.1"
	// incidentPeriod is the time after which one alert resolves and the next one fires.
	incidentPeriod = time.Minute
)

// grayRules always keep two alerts firing. Incident changes its label with every incidentPeriod.
// Standing never changes, so its start time shows whether the alert state has survived.
const grayRules = `
groups:
- name: gray
  rules:
  - {record: tick, expr: time()}
  - {alert: Incident, expr: 'count_values("number", max(incident))'}
  - {alert: Standing, expr: vector(1), for: 30s}
`

// grayConfig returns the Prometheus configuration of all nodes in TestGrayFailures.
func grayConfig(rules string, interval time.Duration) string {
	return fmt.Sprintf(`
global: {scrape_interval: %s, scrape_timeout: %s, evaluation_interval: %s, external_labels: {cluster: sim}}
rule_files: ['%s']
scrape_configs: [{job_name: gray, tls_config: {ca_file: ca.pem}, sim_sd_configs: [{empty_if: no-targets, addresses: ['%s']}]}]
alerting: {alertmanagers: [{sim_sd_configs: [{empty_if: no-alertmanagers, addresses: ['%s:9093']}]}]}
remote_write: [{url: 'http://%s:9201/write'}]
`, interval, interval/3, interval, rules, strings.Join(grayTargetAddresses(), "', '"), alertmanagerIP, remoteStoreIP)
}

func grayTargetAddresses() (out []string) {
	for i := range grayTargets {
		out = append(out, fmt.Sprintf("%s:%d", targetIP, 8000+i))
	}
	return out
}

// incidentAt returns the number of the incident that the targets report at t.
func incidentAt(t time.Time) int { return int(t.Sub(simulationStart) / incidentPeriod) }

func incidentStart(number int) time.Time {
	return simulationStart.Add(time.Duration(number) * incidentPeriod)
}

// services simulates the scrape targets, the Alertmanager and the remote_write endpoint of
// TestGrayFailures, and records the requests that they receive.
type services struct {
	trouble atomic.Int32 // the value of the gauge "trouble" on all targets

	mu            sync.Mutex // protects the fields below
	unauthorized  map[client]bool
	outOfZone     map[route]bool
	lastScraper   map[string]string      // IP address by target; excludes rejected requests
	scrapes       map[string][]time.Time // by target; includes rejected requests
	notifications []notification
	written       map[targetSample][]time.Time // when the remote_write endpoint received a sample
}

// client identifies the requests of one machine to one service.
type client struct {
	of service
	ip string
}

// route identifies the requests of one machine to one target.
type route struct{ ip, target string }

// notification is one alert in a request that the Alertmanager has accepted.
type notification struct {
	Labels           struct{ Alertname, Number, Instance string }
	StartsAt, EndsAt time.Time
	received         time.Time
}

func (n notification) resolved() bool { return !n.EndsAt.After(n.received) }

func (n notification) isIncident(number int) bool { return n.Labels.Number == strconv.Itoa(number) }

// targetSample identifies a sample of the metric "incident".
type targetSample struct {
	target string
	t      int64
}

// startServices starts all services on the network of w.
func startServices(w *world) (s *services, stop func()) {
	s = &services{
		unauthorized: map[client]bool{}, outOfZone: map[route]bool{}, lastScraper: map[string]string{},
		scrapes: map[string][]time.Time{}, written: map[targetSample][]time.Time{},
	}
	var servers []*http.Server
	var wait sync.WaitGroup
	serve := func(name service, address string, h http.HandlerFunc) {
		ip, _, _ := net.SplitHostPort(address)
		l, err := w.net.Host(string(name), ip).Listen(address)
		if err != nil {
			w.Fatal(err)
		}
		server := &http.Server{Handler: s.authorize(name, h)}
		servers = append(servers, server)
		wait.Go(func() { _ = server.Serve(l) }) // Serve returns ErrServerClosed.
	}
	for _, address := range grayTargetAddresses() {
		serve(scrapeTargets, address, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "incident %d\ntrouble %d\n", incidentAt(time.Now()), s.trouble.Load())
		})
	}
	serve(alertmanager, alertmanagerIP+":9093", s.receiveAlerts)
	serve(remoteStore, remoteStoreIP+":9201", s.receiveSamples)
	return s, func() {
		for _, server := range servers {
			_ = server.Close()
		}
		wait.Wait()
	}
}

// authorize responds with 401 to machines whose credentials are wrong. It identifies them by their
// address, which also models a stale secret file behind an identical configuration.
func (s *services) authorize(name service, next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		ip, _, _ := net.SplitHostPort(req.RemoteAddr)
		s.mu.Lock()
		unauthorized := s.unauthorized[client{name, ip}] || s.outOfZone[route{ip, req.Host}]
		if name == scrapeTargets {
			s.scrapes[req.Host] = append(s.scrapes[req.Host], time.Now())
			if !unauthorized {
				s.lastScraper[req.Host] = ip
			}
		}
		s.mu.Unlock()
		if unauthorized {
			http.Error(w, "wrong credentials", http.StatusUnauthorized)
			return
		}
		next(w, req)
	}
}

func (s *services) revokeCredentials(name service, m *machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unauthorized[client{name, m.ip}] = true
}

// confineToZones deals the targets out to the zones. Each target rejects the other zones' machines.
func (s *services) confineToZones(zones ...[]*machine) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, target := range grayTargetAddresses() {
		for zone, machines := range zones {
			for _, m := range machines {
				s.outOfZone[route{m.ip, target}] = zone != i%len(zones)
			}
		}
	}
}

func (s *services) restoreCredentials() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.unauthorized)
	clear(s.outOfZone)
}

// receiveAlerts implements the Alertmanager API.
func (s *services) receiveAlerts(w http.ResponseWriter, req *http.Request) {
	var alerts []notification
	if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, a := range alerts {
		a.received = time.Now()
		s.notifications = append(s.notifications, a)
	}
}

// receiveSamples implements Remote-Write 1.0.
func (s *services) receiveSamples(w http.ResponseWriter, req *http.Request) {
	write, err := remote.DecodeWriteRequest(req.Body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, series := range write.Timeseries {
		ls := map[string]string{}
		for _, l := range series.Labels {
			ls[l.Name] = l.Value
		}
		if ls["__name__"] != "incident" {
			continue
		}
		for _, x := range series.Samples {
			key := targetSample{ls["instance"], x.Timestamp}
			s.written[key] = append(s.written[key], time.Now())
		}
	}
}
