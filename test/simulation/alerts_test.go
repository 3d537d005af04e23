// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	scrapeInterval = 15 * time.Second
	islandAfter    = 15 * time.Second
	targets        = 6
	targetIP       = "10.0.1.1"
	alertmanagerIP = "10.0.2.1"
	// maxScrapeDelay bounds the delay that delayedAppendable adds to a scrape.
	maxScrapeDelay = 10 * time.Millisecond
)

// configuration returns the Prometheus configuration of all nodes. The alerting rule in ruleFile
// uses last_over_time, because a target may miss some scrapes.
func configuration(rules string) string {
	var to []string
	for i := range targets {
		to = append(to, fmt.Sprintf("'%s:%d'", targetIP, 8000+i))
	}
	return fmt.Sprintf(`
global: {scrape_interval: 15s, scrape_timeout: 5s, evaluation_interval: 15s}
rule_files: ['%s']
scrape_configs: [{job_name: weather, static_configs: [{targets: [%s]}]}]
alerting: {alertmanagers: [{static_configs: [{targets: ['%s:9093']}]}]}
`, rules, strings.Join(to, ", "), alertmanagerIP)
}

const ruleFile = `
groups:
- name: weather
  rules:
  - {record: tick, expr: time()}
  - {alert: Storm, expr: 'max(last_over_time(storm[10m])) == 1', for: 30s}
`

// weather simulates the scrape targets and an Alertmanager. The targets export a gauge "storm" that
// switches between 0 and 1, and each storm should cause exactly one alert.
type weather struct {
	w     *world
	storm atomic.Bool
	wait  sync.WaitGroup

	mu     sync.Mutex // protects storms
	storms []storm
}

// storm is a period in which the alert condition holds, with the notifications received for it.
type storm struct {
	from, to time.Time // to is zero while the storm lasts
	alerts   map[time.Time]bool
	resolved bool      // whether the Alertmanager has received the resolution
	pages    int       // how often the alert started firing, each of which would page someone
	until    time.Time // when the Alertmanager resolves the alert unless it is sent again
}

// serve starts the targets and the Alertmanager.
func (x *weather) serve() (stop func()) {
	began := time.Now()
	metrics := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		value := 0
		if x.storm.Load() {
			value = 1
		}
		fmt.Fprintf(w, "# TYPE ms_total counter\nms_total %d\nstorm %d\n", time.Since(began).Milliseconds(), value)
	})
	var servers []*http.Server
	serve := func(ip string, port int, h http.Handler) {
		l, err := x.w.net.Host("outside", ip).Listen(fmt.Sprintf("%s:%d", ip, port))
		if err != nil {
			x.w.Fatal(err)
		}
		s := &http.Server{Handler: h}
		servers = append(servers, s)
		x.wait.Go(func() { _ = s.Serve(l) }) // Serve returns ErrServerClosed.
	}
	for i := range targets {
		serve(targetIP, 8000+i, metrics)
	}
	serve(alertmanagerIP, 9093, http.HandlerFunc(x.receiveAlerts))
	return func() {
		for _, s := range servers {
			_ = s.Close()
		}
		x.wait.Wait()
	}
}

// toggle starts or ends a storm.
func (x *weather) toggle() {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	if x.storm.Load() {
		x.storms[len(x.storms)-1].to = now
	} else {
		x.storms = append(x.storms, storm{from: now, alerts: map[time.Time]bool{}})
	}
	x.storm.Store(!x.storm.Load())
}

// receiveAlerts implements the Alertmanager API.
func (x *weather) receiveAlerts(_ http.ResponseWriter, req *http.Request) {
	var alerts []struct{ StartsAt, EndsAt time.Time }
	if err := json.NewDecoder(req.Body).Decode(&alerts); err != nil {
		return // The sender has disconnected.
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	for _, a := range alerts {
		if len(x.storms) == 0 {
			x.w.Errorf("received an alert before the first storm")
			return
		}
		over := !a.EndsAt.After(now)
		s := &x.storms[len(x.storms)-1]
		// An alert that started before the current storm belongs to the previous one, unless the
		// Alertmanager has already timed that one out and treats it as new. After minutes without
		// quorum, the nodes may not know that the alert was resolved in between.
		previous := a.StartsAt.Before(s.from) && !s.alerts[a.StartsAt]
		if n := len(x.storms) - 2; n >= 0 && previous && (over || !now.After(x.storms[n].until)) {
			s = &x.storms[n]
		}
		switch {
		case over && s.to.IsZero():
			x.w.Errorf("%s: the alert that started at %s was resolved during the storm that started at %s", now, a.StartsAt, s.from)
		case !over && s.resolved:
			x.w.Errorf("%s: the alert that started at %s fires after it was resolved", now, a.StartsAt)
		case over:
			s.resolved = true
		case now.After(s.until):
			s.pages++
			s.until = a.EndsAt
		default:
			s.until = a.EndsAt
		}
		s.alerts[a.StartsAt] = true
	}
}

// checkAlerts checks that each storm caused exactly one page and was resolved. During a quorum
// loss, nodes may send different start times, which the Alertmanager deduplicates, and may leave
// the resolution to its timeout.
func (x *weather) checkAlerts() {
	x.mu.Lock()
	defer x.mu.Unlock()
	for _, s := range x.storms {
		quorumLost := x.w.faultNear(x.w.quorumLosses, s.from.UnixMilli(), s.to.UnixMilli())
		early := slices.ContainsFunc(slices.Collect(maps.Keys(s.alerts)), s.from.After)
		if s.pages != 1 || !quorumLost && (len(s.alerts) != 1 || !s.resolved || early) {
			x.w.Errorf("the storm from %s to %s caused %d pages and %d alerts, resolved: %t", s.from, s.to, s.pages, len(s.alerts), s.resolved)
		}
	}
}

// slotOf returns the function that numbers the intervals of a target with the given samples. A late
// sample belongs to the interval in which it lies.
func slotOf(row []sample, interval time.Duration) func(sample) int {
	between := func(a, b sample) time.Duration { return time.Duration(b.t-a.t) * time.Millisecond }
	scheduled := row[0]
	for j := 1; j < len(row); j++ {
		if (between(row[j-1], row[j]) - interval).Abs() <= maxScrapeDelay {
			scheduled = row[j]
			break
		}
	}
	return func(s sample) int { return int((between(scheduled, s) + maxScrapeDelay + time.Hour) / interval) }
}

// checkSeries checks that no rule evaluation was missed, that few scrapes were missed, and that no
// target was scraped twice in one interval. After a quorum loss, some intervals pass before a node
// enters island mode. More are missed if the next fault comes before the cluster has merged the
// data of that node.
func (x *weather) checkSeries(final map[string][]sample) {
	var longest time.Duration
	ticks, scrapes := 0, 0
	for key, row := range final {
		rule, scrape, counter := strings.HasPrefix(key, `{__name__="tick"`), strings.HasPrefix(key, `{__name__="up"`), strings.HasPrefix(key, `{__name__="ms_total"`)
		for i, s := range row {
			if rule && s.v != float64(s.t)/1000 {
				x.w.Errorf("%s is %v at %d", key, s.v, s.t)
			}
			if i == 0 || !rule && !scrape && !counter {
				continue
			}
			if counter && s.v < row[i-1].v {
				x.w.Errorf("counter %s decreases from %v to %v at %s", key, row[i-1].v, s.v, time.UnixMilli(s.t).UTC())
			}
			gap := time.Duration(s.t-row[i-1].t) * time.Millisecond
			excused := x.w.faultNear(x.w.allDisksFull, row[i-1].t, s.t) || gap <= 2*time.Minute && x.w.faultNear(x.w.quorumLosses, row[i-1].t, s.t)
			followsDowntime := gap <= 90*time.Second && x.w.faultNear(x.w.downtimes, row[i-1].t, s.t)
			if rule && gap != scrapeInterval && !excused && !followsDowntime {
				x.w.Errorf("rules were not evaluated for %s before %s", gap, time.UnixMilli(s.t).UTC())
			}
			slot := slotOf(row, scrapeInterval)
			if rule && gap < scrapeInterval/2 || !rule && slot(s) == slot(row[i-1]) {
				x.w.Errorf("%s has two samples %s apart, at %s", key, gap, time.UnixMilli(s.t).UTC())
			}
			if scrape && gap > islandAfter+3*scrapeInterval+maxScrapeDelay && !excused {
				x.w.Errorf("%s was not scraped for %s before %s", key, gap, time.UnixMilli(s.t).UTC())
			}
			if scrape {
				longest = max(longest, gap)
			}
		}
		if rule {
			ticks += len(row)
		}
		if scrape {
			scrapes += len(row)
		}
	}
	if ticks == 0 || scrapes == 0 {
		x.w.Errorf("got %d rule samples and %d scrape samples, want some of each", ticks, scrapes)
	}
	x.w.Logf("%d rule samples, %d scrape samples, longest scrape gap %s, %d storms", ticks, scrapes, longest, len(x.storms))
}

// run starts or ends a storm every 5 to 10 minutes, until ctx is canceled.
func (x *weather) run(ctx context.Context, rng *rand.Rand) {
	for {
		pause(ctx, 5*time.Minute+upTo(rng, 5*time.Minute))
		if ctx.Err() != nil {
			return
		}
		x.toggle()
	}
}

// finish ends the last storm and waits for the remaining notifications.
func (x *weather) finish() {
	time.Sleep(5 * time.Minute)
	if x.storm.Load() {
		x.toggle()
		time.Sleep(5 * time.Minute)
	}
}
