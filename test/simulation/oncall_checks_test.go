// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/prometheus/notifier"
)

const (
	// Each alert is a group of its own in Alertmanager. The default timers would hide differences.
	groupWait     = time.Second
	groupInterval = 5 * time.Second
	// pageTolerance is how much the times of two notifications may differ.
	pageTolerance = time.Minute
	// pushedGrace is how long after a quorum loss pushed series need not page.
	pushedGrace = 30 * time.Second
	// recordGrace is added for the alerts on recorded series. Those have a gap, so their "for" of 30
	// seconds starts anew, one evaluation after that of the recording rule.
	recordGrace = 30*time.Second + scrapeInterval
)

type onCallAlert struct{ name, job, service string }

func (a onCallAlert) String() string { return fmt.Sprintf("%s{%s/%s}", a.name, a.job, a.service) }
func (a onCallAlert) isPushed() bool { return strings.HasPrefix(a.job, "pushed") }

func (a onCallAlert) readsRecord() bool {
	return slices.Contains([]string{"ErrorRatio", "PodErrors", "ErrorBudget"}, a.name)
}

// onCallPager is the Alertmanager of the cluster, the pair or the reference.
type onCallPager struct {
	mu       sync.Mutex
	received map[onCallAlert][]fleetNotification
}

func newOnCallPager() *onCallPager {
	return &onCallPager{received: map[onCallAlert][]fleetNotification{}}
}

func (p *onCallPager) receive(alerts []*notifier.Alert) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, a := range alerts {
		key := onCallAlert{a.Name(), a.Labels.Get("job"), a.Labels.Get("service")}
		p.received[key] = append(p.received[key], fleetNotification{StartsAt: a.StartsAt, EndsAt: a.EndsAt, received: time.Now()})
	}
}

func (p *onCallPager) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var alerts []*notifier.Alert
	if err := json.NewDecoder(r.Body).Decode(&alerts); err != nil {
		return // The sender has disconnected.
	}
	p.receive(alerts)
}

// onCallPages holds the periods from each page to the notification that resolves it.
type onCallPages map[onCallAlert][]period

// pages flushes the groups as Alertmanager does. Pages that are still open end now.
func (p *onCallPager) pages() onCallPages {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := onCallPages{}
	for alert, received := range p.received {
		firing := pagesOf(received)
		var flush time.Time
		for _, f := range firing {
			if f.from.Before(flush) {
				continue // It fired again before the group was flushed.
			}
			first := f.from.Add(groupWait)
			flush = first
			for flush.Before(time.Now()) && slices.ContainsFunc(firing, func(f page) bool { return f.contains(flush) }) {
				flush = flush.Add(groupInterval)
			}
			if flush.After(first) {
				all[alert] = append(all[alert], period{first, flush})
			}
		}
	}
	return all
}

// reportsSame reports whether a page is for the incident of a page of the reference. It may come one
// evaluation after the reference has resolved the alert.
func reportsSame(got, want period) bool {
	return got.overlaps(period{want.from, want.to.Add(scrapeInterval)})
}

func (p onCallPages) matching(alert onCallAlert, want period) []period {
	return slices.DeleteFunc(slices.Clone(p[alert]), func(got period) bool { return !reportsSame(got, want) })
}

// isTooRecent reports whether the run has ended before the counterpart of a page was due.
func isTooRecent(p period) bool { return time.Since(p.from) <= pageTolerance }

// pageFlaw is a way in which a notification differs. Its value is a row of the table.
type pageFlaw string

const (
	pageMissing       pageFlaw = "Pages missing"
	pageLate          pageFlaw = "Pages over a minute late"
	notificationFalse pageFlaw = "False notifications"
	resolutionLate    pageFlaw = "Resolutions over a minute late"
)

type pageDifference struct {
	at    time.Time
	alert onCallAlert
	flaw  pageFlaw
	text  string
}

type pageDifferences []pageDifference

func (d *pageDifferences) add(at time.Time, alert onCallAlert, flaw pageFlaw, format string, args ...any) {
	*d = append(*d, pageDifference{at, alert, flaw, fmt.Sprintf(format, args...)})
}

// addDelay adds a difference unless the first of the pages came in time.
func (d *pageDifferences) addDelay(due time.Time, alert onCallAlert, got []period) {
	if len(got) == 0 {
		d.add(due, alert, pageMissing, "page missing")
		return
	}
	delay := got[0].from.Sub(due).Truncate(100 * time.Millisecond) // Ignores the latency of the network.
	if delay > pageTolerance {
		d.add(due, alert, pageLate, "page %s late", delay)
	}
}

func (d *pageDifferences) sort() {
	slices.SortFunc(*d, func(a, b pageDifference) int { return a.at.Compare(b.at) })
}

// differences compares the pages with those of the reference. If an alert stays open from one
// incident to the next, its resolution is late, and no page is missing.
func (p onCallPages) differences(reference onCallPages) (d pageDifferences) {
	for alert, pages := range p {
		for _, got := range pages {
			isTrue := slices.ContainsFunc(reference[alert], func(want period) bool { return reportsSame(got, want) })
			if !isTrue && !isTooRecent(got) {
				d.add(got.from, alert, notificationFalse, "false page until %s", clockTime(got.to))
			}
		}
	}
	for alert, pages := range reference {
		for _, want := range slices.DeleteFunc(slices.Clone(pages), isTooRecent) {
			got := p.matching(alert, want)
			d.addDelay(want.from, alert, got)
			for i, one := range got {
				delay := one.to.Sub(want.to).Round(time.Second)
				switch {
				case i+1 < len(got):
					d.add(one.to, alert, notificationFalse, "resolved, and paged again at %s", clockTime(got[i+1].from))
				case delay < -pageTolerance:
					d.add(one.to, alert, notificationFalse, "resolved %s early", -delay)
				case delay > pageTolerance:
					d.add(want.to, alert, resolutionLate, "resolved %s late", delay)
				}
			}
		}
	}
	d.sort()
	return d
}

// behind returns the true pages of the pair that are missing from p, or late. A difference is
// exempt if the problem was over before the time that possibleAt returns, or if the page came in
// time after that.
func (p onCallPages) behind(pair, reference onCallPages, possibleAt func(onCallAlert, time.Time) time.Time) (exempt, violations pageDifferences) {
	for alert, pages := range reference {
		var previous period
		for _, want := range pages {
			// The pair sends no page while its alert is still open from the previous incident.
			sent := slices.DeleteFunc(pair.matching(alert, want), func(got period) bool { return reportsSame(got, previous) })
			if len(sent) > 0 && !isTooRecent(sent[0]) {
				due, got := latest(sent[0].from, want.from), p.matching(alert, want)
				possible := possibleAt(alert, due)
				wasOver := len(got) == 0 && possible.After(due) && !want.to.After(possible.Add(scrapeInterval+groupInterval))
				followed := len(got) > 0 && got[0].from.Sub(possible) <= scrapeInterval+groupInterval
				if wasOver || followed {
					exempt.addDelay(due, alert, got)
				} else {
					violations.addDelay(due, alert, got)
				}
			}
			previous = want
		}
	}
	exempt.sort()
	violations.sort()
	return exempt, violations
}

// possibleAt returns the first time from due on at which the cluster has the samples for a page.
func (o *onCall) possibleAt(alert onCallAlert, due time.Time) time.Time {
	if !alert.isPushed() {
		return due
	}
	grace := pushedGrace
	if alert.readsRecord() {
		grace += recordGrace
	}
	for _, loss := range o.quorumLosses {
		blind := period{loss.from, loss.to.Add(grace)}
		if blind.contains(due) {
			due = blind.to
		}
	}
	return due
}

// onCallScore adds up the results of several runs.
type onCallScore struct {
	pages         int              // Of the reference.
	cluster, pair map[pageFlaw]int // Compared with the reference.
	// These compare the cluster with the pair: pushed series in a quorum loss, and all other pages.
	exempt, violations map[pageFlaw]int
}

func newOnCallScore() *onCallScore {
	return &onCallScore{cluster: map[pageFlaw]int{}, pair: map[pageFlaw]int{}, exempt: map[pageFlaw]int{}, violations: map[pageFlaw]int{}}
}

func (s *onCallScore) String() string {
	var text strings.Builder
	fmt.Fprintf(&text, "| Compared with %d pages of an undisturbed Prometheus | Cluster | HA pair |\n|---|---|---|\n", s.pages)
	for _, flaw := range []pageFlaw{pageMissing, pageLate, notificationFalse, resolutionLate} {
		fmt.Fprintf(&text, "| %s | %d | %d |\n", flaw, s.cluster[flaw], s.pair[flaw])
	}
	text.WriteString("\n| Cluster compared with the pair | Pushed series, due in a quorum loss | All others |\n|---|---|---|\n")
	for _, flaw := range []pageFlaw{pageMissing, pageLate} {
		fmt.Fprintf(&text, "| %s | %d | %d |\n", flaw, s.exempt[flaw], s.violations[flaw])
	}
	return text.String()
}

// check logs the differences of a run, adds them to the score, and requires the pages of the pair.
func (o *onCall) check(score *onCallScore) {
	cluster, pair, reference := o.pager.pages(), o.pair[0].pager.pages(), o.reference.pager.pages()
	for _, pages := range reference {
		score.pages += len(pages)
	}
	for _, d := range cluster.differences(reference) {
		score.cluster[d.flaw]++
		o.w.Logf("cluster: %s", o.describe(d))
		if d.alert.name == "TrafficDrop" {
			o.w.Errorf("cluster paged for a sum that lacks its pushed series: %s", o.describe(d))
		}
	}
	for _, d := range pair.differences(reference) {
		score.pair[d.flaw]++
		o.w.Logf("pair: %s", o.describe(d))
	}
	exempt, violations := cluster.behind(pair, reference, o.possibleAt)
	for _, d := range exempt {
		score.exempt[d.flaw]++
		o.w.Logf("exempt: %s", o.describe(d))
	}
	for _, d := range violations {
		score.violations[d.flaw]++
		o.w.Errorf("cluster behind the pair: %s\nreference: %v\npair:      %v\ncluster:   %v",
			o.describe(d), reference[d.alert], pair[d.alert], cluster[d.alert])
	}
}

// describe names a difference, and the last event before it.
func (o *onCall) describe(d pageDifference) string {
	event := "before the first event"
	for _, e := range o.events {
		if e.contains(d.at) {
			event = "during " + e.name
		} else if e.from.Before(d.at) {
			event = fmt.Sprintf("%s after %s", d.at.Sub(e.to).Round(time.Second), e.name)
		}
	}
	return fmt.Sprintf("%s, %s: %s: %s", clockTime(d.at), event, d.alert, d.text)
}
