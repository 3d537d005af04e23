// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package disks_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/test/framework/fake"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

const (
	// ruleRange is short, so that a rule which runs without new samples soon resolves its alerts.
	ruleRange = 15 * time.Second
	// maxSilence limits the delay of a new alert, and the time between two heartbeats. It covers the
	// wait for island mode and a restart on a busy machine.
	maxSilence = time.Minute
)

// rules has an alert for each cause, and a dead man's switch. The latter changes a label every four
// seconds, because Alertmanager would repeat an unchanged alert for minutes after the last rule ran.
const rules = `groups:
- name: disks
  rules:
  - {alert: Broken, expr: 'max by (cause) (max_over_time(broken[%s])) > 0'}
  - {alert: Heartbeat, expr: floor(vector(time() / 4)), labels: {beat: '{{ $value }}'}}
`

// alerting is an exporter of causes for alerts, and the receiver of Alertmanager's notifications.
// A cause never ends, so every resolution is false.
type alerting struct {
	address string // Of Alertmanager.

	mu            sync.Mutex // Protects the fields below.
	causes        map[string]*cause
	heartbeats    int
	lastHeartbeat time.Time
	longestGap    time.Duration
}

// cause counts the notifications of one alert.
type cause struct {
	began            time.Time
	firing, resolved int
}

func (s *site) startAlertmanager() {
	s.alerting = &alerting{causes: map[string]*cause{}}
	webhook := httptest.NewServer(http.HandlerFunc(s.alerting.receive))
	s.t.Cleanup(webhook.Close)
	s.alerting.address = harness.Alertmanager(s.t, webhook.URL).Addr
}

// startMonitoring adds the exporter, the rules and Alertmanager to the configuration.
func (s *site) startMonitoring() {
	exporter := fake.ServeTargets(s.alerting.export)
	s.t.Cleanup(exporter.Close)
	s.monitoring = fmt.Sprintf(`
rule_files: [%q]
scrape_configs: [%s]
alerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}
`, s.writeFile("rules.yml", fmt.Sprintf(rules, ruleRange)), exporter.ScrapeConfig("app", 1), s.alerting.address)
	s.reload()
}

// requireNewAlert starts a cause, and waits for its notification and a later heartbeat.
func (s *site) requireNewAlert(name string) {
	s.t.Helper()
	a, c := s.alerting, &cause{began: time.Now()}
	a.mu.Lock()
	a.causes[name] = c
	a.mu.Unlock()
	s.await(fmt.Sprintf("the alert %q", name), func(context.Context) error {
		a.mu.Lock()
		defer a.mu.Unlock()
		if c.firing == 0 || a.lastHeartbeat.Before(c.began) {
			return fmt.Errorf("%d notifications, last heartbeat at %s", c.firing, a.lastHeartbeat)
		}
		return nil
	})
}

func (a *alerting) export(w http.ResponseWriter, _ *http.Request) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name := range a.causes {
		fmt.Fprintf(w, "broken{cause=%q} 1\n", name)
	}
}

func (a *alerting) receive(w http.ResponseWriter, r *http.Request) {
	var notification struct {
		Status      string
		GroupLabels struct{ Cause string }
	}
	if err := json.NewDecoder(r.Body).Decode(&notification); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	c, firing := a.causes[notification.GroupLabels.Cause], notification.Status == "firing"
	switch {
	case c != nil && firing:
		c.firing++
	case c != nil:
		c.resolved++
	case firing:
		a.updateGapLocked()
		a.heartbeats++
		a.lastHeartbeat = time.Now()
	}
}

func (a *alerting) updateGapLocked() {
	if a.heartbeats > 0 {
		a.longestGap = max(a.longestGap, time.Since(a.lastHeartbeat))
	}
}

// check returns an error if an alert is overdue, repeated or resolved, or the heartbeat has paused.
func (a *alerting) check() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, c := range a.causes {
		overdue := c.firing == 0 && time.Since(c.began) > maxSilence
		if overdue || c.firing > 1 || c.resolved > 0 {
			return fmt.Errorf("at %s, the alert %q has fired %d times and resolved %d times, want 1 and 0",
				time.Now().UTC().Format(time.TimeOnly), name, c.firing, c.resolved)
		}
	}
	a.updateGapLocked()
	if a.longestGap > maxSilence {
		return fmt.Errorf("no heartbeat for %s", a.longestGap)
	}
	return nil
}

func (a *alerting) summary() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return fmt.Sprintf("%d alerts, %d heartbeats at most %s apart", len(a.causes), a.heartbeats, a.longestGap.Round(time.Second))
}
