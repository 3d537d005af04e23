// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fake

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync"
	"time"
)

// Alertmanager records when it receives firing alerts.
type Alertmanager struct {
	*httptest.Server

	mu       sync.Mutex
	received map[string][]time.Time // By alert name, oldest first.
}

// NewAlertmanager starts an Alertmanager.
func NewAlertmanager() *Alertmanager {
	a := &Alertmanager{received: map[string][]time.Time{}}
	a.Server = httptest.NewServer(http.HandlerFunc(a.receive))
	return a
}

func (a *Alertmanager) receive(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		return // A node checks whether it can reach the Alertmanager.
	}
	var alerts []struct {
		Labels map[string]string
		EndsAt time.Time
	}
	if err := json.NewDecoder(r.Body).Decode(&alerts); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	for _, alert := range alerts {
		if name := alert.Labels["alertname"]; alert.EndsAt.After(now) {
			a.received[name] = append(a.received[name], now)
		}
	}
}

// Config returns the value of the configuration section alerting.
func (a *Alertmanager) Config() string {
	return fmt.Sprintf("{alertmanagers: [{static_configs: [{targets: [%q]}]}]}", a.Listener.Addr())
}

// CheckReceived returns an error unless the named alert has been received after a time.
func (a *Alertmanager) CheckReceived(name string, after time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if all := a.received[name]; len(all) == 0 || !all[len(all)-1].After(after) {
		return fmt.Errorf("the Alertmanager has not received %s for %s", name, time.Since(after).Round(time.Second))
	}
	return nil
}

// LongestGap returns the longest period between two times in which the named alert was not received.
func (a *Alertmanager) LongestGap(name string, from, to time.Time) (gap time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, at := range a.received[name] {
		if at.After(from) && at.Before(to) {
			gap, from = max(gap, at.Sub(from)), at
		}
	}
	return max(gap, to.Sub(from))
}
