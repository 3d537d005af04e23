// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"
)

// offset formats t relative to the start of the scenario.
func (f *fiveNodes) offset(t time.Time) string {
	return fmt.Sprintf("%+.1fs", t.Sub(f.start).Seconds())
}

// scrapers returns the IP address from which each target was last scraped.
func (s *services) scrapers() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.lastScraper)
}

// notified returns when an alert was last delivered as firing or as resolved, by instance.
func (s *services) notified(alert string, resolved bool) map[string]time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string]time.Time{}
	for _, n := range s.notifications {
		if n.Labels.Alertname == alert && n.resolved() == resolved {
			out[n.Labels.Instance] = n.received
		}
	}
	return out
}

// raiseAlerts starts the trouble on all targets, and requires their alerts as soon as Prometheus
// would send them: after a scrape, an evaluation and the "for" duration.
func (f *fiveNodes) raiseAlerts() {
	f.services.trouble.Store(1)
	time.Sleep(troubleFor)
	require.Empty(f, f.services.notified("Trouble", false), "premature alerts")
	time.Sleep(2*fiveInterval + time.Second)
	f.fired = time.Now()
	require.Len(f, f.services.notified("Trouble", false), grayTargets, "alerts at %s", f.offset(f.fired))
}

// awaitOriginalOwners checks that the disturbance ends with its cause: each target returns to the
// node that had it, and no other node scrapes it.
func (f *fiveNodes) awaitOriginalOwners() {
	for ; time.Since(f.repairedAt) < recoveryTimeout; time.Sleep(fiveInterval) {
		if maps.Equal(f.owners, f.services.scrapers()) && f.sum("deucalion_scrape_targets") == float64(grayTargets+len(f.fleet.exporters)) {
			return
		}
	}
	f.Errorf("%s after the repair, the nodes scrape %v targets from %v, want %v",
		recoveryTimeout, f.sum("deucalion_scrape_targets"), f.services.scrapers(), f.owners)
}

// targetSeries returns the samples of a target's series, without stale markers.
func targetSeries(stored map[string][]sample, name, target string, more ...string) []sample {
	ls := labels.FromStrings(append([]string{"__name__", name, "job", "gray", "instance", target}, more...)...)
	return slices.DeleteFunc(slices.Clone(stored[ls.String()]), func(s sample) bool { return value.IsStaleNaN(s.v) })
}

// checkScrapes checks that each target has one source per interval, and no gap beyond its downtime.
func (f *fiveNodes) checkScrapes(stored map[string][]sample, end time.Time) {
	for _, target := range grayTargetAddresses() {
		up, scraped := targetSeries(stored, "up", target), targetSeries(stored, "trouble", target)
		slot := slotOf(up, fiveInterval)
		for i := 1; i < len(up); i++ {
			if gap := time.Duration(up[i].t-up[i-1].t) * time.Millisecond; slot(up[i]) == slot(up[i-1]) {
				f.Errorf("target %s has two scrapes %s apart, at %s", target, gap, f.offset(time.UnixMilli(up[i].t)))
				break
			}
		}
		unreported := func(s sample) bool { return !slices.Contains(up, sample{t: s.t, v: 1}) }
		if i := slices.IndexFunc(scraped, unreported); i >= 0 {
			f.Errorf("target %s has a sample without up == 1 at %s", target, f.offset(time.UnixMilli(scraped[i].t)))
		}
		limit := f.downtime[target] + fiveInterval*3/2 + maxScrapeDelay
		last := f.start
		for _, s := range append(scraped, sample{t: end.UnixMilli()}) {
			t := time.UnixMilli(s.t)
			onlyLate := slot(s) == slot(sample{t: last.UnixMilli()})+1
			if t.After(f.start) && t.Sub(last) > limit && !onlyLate {
				f.Errorf("target %s of %s has no sample from %s to %s, want a gap of at most %s",
					target, f.owners[target], f.offset(last), f.offset(t), limit)
			}
			last = t
		}
	}
}

// checkStaleAlerts checks that each series of an alert is either current or marked stale.
func (f *fiveNodes) checkStaleAlerts(stored map[string][]sample, end time.Time) {
	for series, samples := range stored {
		if !strings.Contains(series, "ALERTS") || len(samples) == 0 {
			continue
		}
		last := samples[len(samples)-1]
		if t := time.UnixMilli(last.t); end.Sub(t) > fiveInterval && !value.IsStaleNaN(last.v) {
			f.Errorf("%s stops at %s without a stale marker", series, f.offset(t))
		}
	}
}

// checkAlertsKeptFiring checks that no alert was resolved, forgotten or made pending again.
func (f *fiveNodes) checkAlertsKeptFiring(stored map[string][]sample, end time.Time) {
	for target, t := range f.services.notified("Trouble", true) {
		f.Errorf("the alert of target %s was resolved at %s", target, f.offset(t))
	}
	for _, target := range grayTargetAddresses() {
		lastIn := func(state string) time.Time {
			row := targetSeries(stored, "ALERTS", target, "alertname", "Trouble", "alertstate", state)
			if len(row) == 0 {
				return f.start
			}
			return time.UnixMilli(row[len(row)-1].t)
		}
		if t := lastIn("pending"); t.After(f.fired) {
			f.Errorf("the alert of target %s fired by %s, but is pending at %s", target, f.offset(f.fired), f.offset(t))
		} else if t := lastIn("firing"); end.Sub(t) > fiveInterval {
			f.Errorf("the alert of target %s has not fired since %s", target, f.offset(t))
		}
	}
}

// checkOneAlertState checks that no query finds an alert both firing and pending.
func (f *fiveNodes) checkOneAlertState(stored map[string][]sample) {
	isVisible := func(row []sample, t int64) (visible bool) {
		for _, s := range row {
			if s.t <= t {
				visible = !value.IsStaleNaN(s.v)
			}
		}
		return visible
	}
	for series, pending := range stored {
		if !strings.Contains(series, `alertstate="pending"`) {
			continue
		}
		firing := stored[strings.Replace(series, `"pending"`, `"firing"`, 1)]
		for _, s := range slices.Concat(pending, firing) {
			if isVisible(pending, s.t) && isVisible(firing, s.t) {
				f.Errorf("%s is also firing at %s", series, f.offset(time.UnixMilli(s.t)))
				break
			}
		}
	}
}
