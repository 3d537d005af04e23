// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// listResponse has the fields of all routes that TestListsDuringFailover requests.
type listResponse struct {
	Warnings []string
	Data     struct {
		Groups              []struct{ Rules []struct{ Health string } }
		Alerts              []struct{ State string }
		ActiveAlertmanagers []struct{ URL string }
		ActiveTargets       []struct{ Health string }
	}
}

// isComplete reports whether a single Prometheus could have sent the response.
func (r *listResponse) isComplete(path string) bool {
	switch path {
	case "rules":
		return len(r.Data.Groups) == 1 && len(r.Data.Groups[0].Rules) == 2 && r.Data.Groups[0].Rules[1].Health != "unknown"
	case "alerts":
		return len(r.Data.Alerts) == 1 && r.Data.Alerts[0].State == "firing"
	case "alertmanagers":
		return len(r.Data.ActiveAlertmanagers) == 1
	}
	for _, target := range r.Data.ActiveTargets {
		if target.Health != "up" {
			return false
		}
	}
	return len(r.Data.ActiveTargets) == targets
}

// checkList requests a list from p, and returns its warnings.
func (w *world) checkList(p *process, path string) []string {
	response := httptest.NewRecorder()
	p.handler.ServeHTTP(response, httptest.NewRequestWithContext(w.Context(), http.MethodGet, "/api/v1/"+path, nil))
	var list listResponse
	switch err := json.Unmarshal(response.Body.Bytes(), &list); {
	case err != nil || response.Code != http.StatusOK:
		w.Errorf("%s of %s: status %d: %s", path, p.m.id, response.Code, response.Body)
	case len(list.Warnings) == 0 && !list.isComplete(path):
		w.Errorf("%s of %s is incomplete without a warning: %s", path, p.m.id, response.Body)
	}
	return list.Warnings
}

// pollLists requests all lists from the nodes other than except, while fault runs.
func (w *world) pollLists(except *machine, fault func()) {
	ctx, stop := context.WithCancel(w.Context())
	var polls sync.WaitGroup
	defer polls.Wait()
	defer stop()
	for _, m := range w.machines {
		for _, path := range []string{"rules", "alerts", "alertmanagers", "targets"} {
			p := m.running.Load()
			polls.Go(func() {
				for ; m != except && ctx.Err() == nil; time.Sleep(130 * time.Millisecond) {
					w.checkList(p, path)
				}
			})
		}
	}
	fault()
}

// Whatever happens to the leader, the other nodes list all rules, alerts and targets, or warn.
func TestListsDuringFailover(t *testing.T) {
	inWorld(t, 1, 1, func(w *world) {
		x := &weather{w: w}
		defer x.serve()()
		rules := w.rulePath()
		require.NoError(w, os.WriteFile(rules, []byte(ruleFile), 0o644))
		// Long intervals show a health that stays unknown after a move.
		w.config = strings.Replace(configuration(rules), "scrape_interval: 15s", "scrape_interval: 1m", 1)
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		x.toggle()
		time.Sleep(3 * time.Minute)
		for _, fault := range []func(*injection){
			func(s *injection) {
				require.NoError(w, s.leader.running.Load().cluster.Failover.TransferLeadership(w.Context(), ""))
			},
			func(s *injection) { s.leader.stop() },
			func(s *injection) { s.leader.kill(false) },
			func(s *injection) { w.net.Cut(false, w.flowsAround(s.leader)...) },
		} {
			s := &injection{w: w, rng: w.rng(0, 0)}
			s.findLeader()
			requireNoWarnings := func() {
				for _, path := range []string{"rules", "targets"} {
					require.Empty(w, w.checkList(s.followers[0].running.Load(), path), path)
				}
			}
			w.pollLists(s.leader, func() {
				requireNoWarnings()
				fault(s)
				time.Sleep(25 * time.Second)
				requireNoWarnings()
				w.repair()
				w.awaitHealthy()
				time.Sleep(15 * time.Second)
			})
			time.Sleep(time.Minute)
		}
	})
}
