// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// churningTargets is high enough for every node to own some, at different offsets.
const churningTargets = 12

// churningJob has targets that replace their only series, "worker", in every scrape.
type churningJob struct {
	alert string        // The expression of a rule without "for".
	lag   time.Duration // If set, the age of the exposed timestamps.
}

const twoWorkers = "count by (instance) (worker) > 1"

func (j churningJob) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	now := time.Now()
	fmt.Fprintf(w, `worker{started="%d"} 1`, now.Unix())
	if j.lag != 0 {
		fmt.Fprint(w, " ", now.Add(-j.lag).UnixMilli())
	}
	fmt.Fprintln(w)
}

// run calls play with a healthy cluster. pages returns the alerts that have been sent since then.
func (j churningJob) run(t *testing.T, play func(s *injection, pages func() []string)) {
	inWorld(t, 1, 1, func(w *world) {
		x := &sites{w: w, notifications: map[string][]siteNotification{}}
		mux := http.NewServeMux()
		mux.Handle("/metrics", j)
		mux.HandleFunc("/api/v2/alerts", x.receiveAlerts)
		l, err := w.net.Host(fleetHost, fleetIP).Listen(fleetIP + ":80")
		require.NoError(w, err)
		server := &http.Server{Handler: mux}
		go func() { _ = server.Serve(l) }() // Serve returns ErrServerClosed.
		defer server.Close()
		var groups []string
		for i := range churningTargets {
			groups = append(groups, fmt.Sprintf("{targets: ['%s:80'], labels: {instance: t%d}}", fleetIP, i))
		}
		rules := fmt.Sprintf("groups: [{name: workers, rules: [{alert: Workers, expr: '%s'}]}]", j.alert)
		require.NoError(w, os.WriteFile(w.rulePath(), []byte(rules), 0o644))
		w.config = fmt.Sprintf(`
global: {scrape_interval: 15s, evaluation_interval: 15s}
rule_files: ['%s']
scrape_configs: [{job_name: workers, track_timestamps_staleness: true, static_configs: [%s]}]
alerting: {alertmanagers: [{static_configs: [{targets: ['%s:80']}]}]}
`, w.rulePath(), strings.Join(groups, ", "), fleetIP)
		w.startCluster()
		defer w.stopAll()
		w.awaitHealthy()
		time.Sleep(90 * time.Second)
		s := &injection{w: w, rng: w.rng(0, 0)}
		s.findLeader()
		begin := time.Now()
		play(s, func() []string { return x.notified(true, begin) })
	})
}

// A restarted island ends the series that have disappeared while it was down.
func TestRestartedIslandEndsSeries(t *testing.T) {
	outages := map[string]func(*injection){
		"quorum loss": func(s *injection) {
			s.w.killAllBut(s.followers[0])
			time.Sleep(5 * time.Minute) // Until the rules read only the local store.
		},
		"low disks": func(s *injection) { s.all(func(m *machine) { m.freeBytes.Store(new(int64(minFree * 7 / 8))) }) },
	}
	for name, outage := range outages {
		for _, event := range lowDiskEvents[1:] {
			t.Run(name+","+event.name, func(t *testing.T) {
				churningJob{alert: twoWorkers}.run(t, func(s *injection, pages func() []string) {
					// The first restart then comes after a scrape, and before the store is saved.
					time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(1400 * time.Millisecond)))
					outage(s)
					time.Sleep(time.Minute)
					require.Empty(s.w, pages(), "before the restart")
					for _, downtime := range []time.Duration{time.Second, 50 * time.Second} {
						event.do(s.followers[0])
						time.Sleep(downtime)
						s.followers[0].start()
						time.Sleep(time.Minute)
						require.Empty(s.w, pages(), "after a downtime of %s", downtime)
					}
					s.w.repair()
					s.w.awaitHealthy()
					time.Sleep(time.Minute)
					require.Empty(s.w, pages(), "after the outage")
				})
			})
		}
	}
}

// The late evaluations of a new island see the exposed timestamps of earlier scrapes, and of no others.
func TestLateEvaluationsIgnoreLaterScrapes(t *testing.T) {
	for _, offset := range []time.Duration{0, 5 * time.Second, 10 * time.Second} {
		t.Run(offset.String(), func(t *testing.T) {
			job := churningJob{alert: twoWorkers + " or (up unless on (instance) worker)", lag: 10 * time.Second}
			job.run(t, func(s *injection, pages func() []string) {
				time.Sleep(offset)
				s.w.killAllBut(s.followers[0])
				time.Sleep(time.Minute)
				require.Empty(s.w, pages())
			})
		})
	}
}
