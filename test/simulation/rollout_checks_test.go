// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	apiclient "github.com/deucaliondb/deucalion/history/client"
)

// This file compares the outcome of each rollout with that of a single reload.

const (
	// switchTime is how long one reload takes. Prometheus applies rules at once, and targets with the
	// next update from service discovery, up to 5 seconds later.
	switchTime = 5 * time.Second
	// agreementTime bounds the time from the reload of the decider to the end of the switch.
	agreementTime = switchTime + 5*time.Second
	// markerDelay is how long after the last scrape of a target its stale markers must be visible.
	// Prometheus writes them after 2.1 intervals.
	markerDelay = 2*longInterval + longInterval/10 + switchTime
)

var (
	instanceLabel = regexp.MustCompile(`instance="([^"]+)"`)
	jobLabel      = regexp.MustCompile(`job="([^"]+)"`)
	revisionLabel = regexp.MustCompile(`revision="([^"]+)"`)
	podLabel      = regexp.MustCompile(`, name="[^"]+"`)
	scrapedMetric = regexp.MustCompile(`^{__name__="(up|queue|extra|pod)"`)
)

// storedScrape holds the samples of one target, or of the recording rule, at one timestamp.
type storedScrape struct {
	at      time.Time
	samples map[string]float64 // by series
}

// evidence is an observation that only one of the two revisions of a rollout explains.
type evidence struct {
	at   time.Time
	what string
}

// formatScrape returns a comparable form of the samples of a scrape, without the changing label.
func formatScrape(samples map[string]float64) string {
	var lines []string
	for series, v := range samples {
		lines = append(lines, fmt.Sprint(podLabel.ReplaceAllString(series, ""), " ", v))
	}
	slices.Sort(lines)
	return strings.Join(lines, "; ")
}

// scrapesBySource groups the samples by target, and those of the recording rule under "". It omits
// stale markers.
func scrapesBySource(data map[string][]sample) map[string][]storedScrape {
	grouped := map[string]map[int64]map[string]float64{}
	for series, row := range data {
		source := ""
		if scrapedMetric.MatchString(series) {
			source = instanceLabel.FindStringSubmatch(series)[1]
		} else if !revisionLabel.MatchString(series) {
			continue
		}
		if grouped[source] == nil {
			grouped[source] = map[int64]map[string]float64{}
		}
		for _, s := range row {
			if value.IsStaleNaN(s.v) {
				continue
			}
			if grouped[source][s.t] == nil {
				grouped[source][s.t] = map[string]float64{}
			}
			grouped[source][s.t][series] = s.v
		}
	}
	out := map[string][]storedScrape{}
	for source, byTime := range grouped {
		for _, t := range slices.Sorted(maps.Keys(byTime)) {
			out[source] = append(out[source], storedScrape{time.UnixMilli(t), byTime[t]})
		}
	}
	return out
}

// check checks all rollouts against the stored data and the notifications.
func (run *rolloutRun) check(data map[string][]sample) {
	run.mu.Lock()
	defer run.mu.Unlock()
	scrapes := scrapesBySource(data)
	for _, r := range run.rollouts {
		for i := range rolloutTargets {
			target := exporterAddress(i)
			r.checkSettings(target, scrapes[target])
			r.checkSpacing(target, scrapes[target])
			r.checkMarkers(target, scrapes[target], data)
			r.checkPresentAlert(target, scrapes[target])
		}
		r.checkRules(scrapes[""])
		r.checkMarkers("", scrapes[""], data)
		r.checkNotifications()
		r.checkSwitch()
		if len(r.failed) > 0 {
			run.Log(strings.Join(r.history, "\n"))
		}
	}
}

// failf reports the first violation of each invariant in a rollout.
func (r *configChange) failf(invariant, format string, args ...any) {
	r.Helper()
	if !r.failed[invariant] {
		r.failed[invariant] = true
		r.Errorf("%s: %s", invariant, fmt.Sprintf(format, args...))
	}
}

func (r *configChange) contains(t time.Time) bool { return !t.Before(r.start) && t.Before(r.end) }

// outcome returns the revision that is in effect after the rollout.
func (r *configChange) outcome() *revision {
	if r.majority.IsZero() {
		return r.from
	}
	return r.to
}

// startsEarly reports whether target is new, and the majority does not have it yet. Only one node
// scrapes such a target, so there may be gaps.
func (r *configChange) startsEarly(target string, at time.Time) bool {
	return r.from.jobOf(target) == nil && r.to.jobOf(target) != nil && (r.majority.IsZero() || at.Before(r.majority))
}

// observe records whether the old and the new revision explain an observation.
func (r *configChange) observe(at time.Time, isOld, isNew bool, what string) {
	switch {
	case !isOld && !isNew:
		r.failf("neither configuration", "at %s: %s", r.offset(at), what)
	case !isNew && at.After(r.lastOld.at):
		r.lastOld = evidence{at, what}
	case !isOld && (r.firstNew.at.IsZero() || at.Before(r.firstNew.at)):
		r.firstNew = evidence{at, what}
	}
}

// checkSwitch checks that all observations fit one reload, when the majority had the new files.
func (r *configChange) checkSwitch() {
	old, next := r.lastOld, r.firstNew
	if r.majority.IsZero() {
		if !next.at.IsZero() {
			r.failf("one node changed the configuration", "at %s: %s", r.offset(next.at), next.what)
		}
		return
	}
	if !next.at.IsZero() && old.at.Sub(next.at) > switchTime {
		r.failf("no single switch", "new at %s, but old at %s:\n%s\n%s", r.offset(next.at), r.offset(old.at), next.what, old.what)
	}
	if old.at.Sub(r.majority) > agreementTime {
		r.failf("late switch", "at %s: %s", r.offset(old.at), old.what)
	}
}

// checkStatus checks that every node reports all nodes as agreeing, except the stragglers.
func (r *configChange) checkStatus(stragglers []*machine) {
	if r.from.config("") == r.to.config("") && r.from.rules == r.to.rules {
		stragglers = nil // One edit has undone another.
	}
	for _, m := range r.machines {
		status, err := apiclient.Get[api.ClusterStatus](m.w.Context(), m.running.Load().endpoint(), "api/v1/cluster", nil)
		require.NoError(r, err)
		require.Len(r, status.Configuration.Nodes, len(r.machines))
		for _, n := range status.Configuration.Nodes {
			want := rollout.Agrees
			if slices.ContainsFunc(stragglers, func(m *machine) bool { return m.id == n.ID }) {
				want = rollout.Differs
			}
			if n.State != want {
				r.failf("wrong status", "at %s, %s reports %+v, want %s", r.offset(time.Now()), m.id, n, want)
			}
		}
	}
}

// checkSettings checks that each stored scrape has the series of one revision, and that the target
// never returns to the old one.
func (r *configChange) checkSettings(target string, scrapes []storedScrape) {
	var before, after, between string
	from, to := r.from.jobOf(target), r.to.jobOf(target)
	if from != nil {
		before = from.scrapeOf(target)
	}
	if to != nil {
		after = to.scrapeOf(target)
	}
	if from != nil && to != nil {
		mixed := *from
		mixed.sampleSettings = to.sampleSettings
		between = mixed.scrapeOf(target)
	}
	var switched time.Time
	for _, s := range scrapes {
		got := formatScrape(s.samples)
		if !r.contains(s.at) || got == after && r.startsEarly(target, s.at) {
			continue
		}
		what := "scrape " + got
		if got == between && got != before && got != after {
			r.observe(s.at, true, false, what)
			r.observe(s.at, false, true, what)
			continue
		}
		r.observe(s.at, got == before, got == after, what)
		if got != before {
			switched = s.at
		} else if got != after && !switched.IsZero() {
			r.failf("return to old settings", "new at %s, but old at %s: %s", r.offset(switched), r.offset(s.at), what)
		}
	}
}

// intervals returns the scrape intervals of a target in both revisions. If only one revision has
// the target, both results are its interval.
func (r *configChange) intervals(target string) (before, after time.Duration) {
	from, to := r.from.jobOf(target), r.to.jobOf(target)
	if from == nil && to == nil {
		return 0, 0
	}
	return cmp.Or(from, to).interval, cmp.Or(to, from).interval
}

// spansSwitch reports whether the switch may have happened between a and b.
func (r *configChange) spansSwitch(a, b time.Time) bool {
	return !r.majority.IsZero() && a.Before(r.majority.Add(agreementTime)) && b.After(r.firstMajority.Add(-agreementTime))
}

// maxGap returns the longest time for which a target may have no sample after a scrape at t. A
// crash costs one scrape, and at the switch the target gets a new offset within its interval.
func (r *configChange) maxGap(target string, t time.Time) time.Duration {
	before, after := r.intervals(target)
	gap := 2*max(before, after) + maxScrapeDelay
	if r.spansSwitch(t, t.Add(gap)) {
		gap += switchTime
	}
	return gap
}

// mayBeMakeUp reports whether a late scrape can replace the one that was due after previous, because
// a node was killed around that time.
func (r *configChange) mayBeMakeUp(previous, at time.Time, interval time.Duration) bool {
	due := previous.Add(interval)
	inItsInterval := at.After(due) && at.Before(due.Add(interval))
	afterKill := slices.ContainsFunc(r.kills, func(kill time.Time) bool { return kill.After(previous) && !kill.After(at) })
	return inItsInterval && afterKill && !r.spansSwitch(previous, at)
}

// checkSpacing checks that a target is stored once per interval, without long gaps.
func (r *configChange) checkSpacing(target string, scrapes []storedScrape) {
	before, after := r.intervals(target)
	var last time.Time
	offSchedule := 0
	for _, s := range scrapes {
		previous, gap := last, s.at.Sub(last)
		if !s.at.Before(r.end) {
			break
		}
		last = s.at
		if !r.contains(s.at) || previous.IsZero() || r.startsEarly(target, previous) {
			continue
		}
		what := fmt.Sprintf("%s between scrapes of %s", gap, target)
		fits := func(interval time.Duration) bool {
			return gap > maxScrapeDelay && (gap-gap.Round(interval)).Abs() <= maxScrapeDelay
		}
		switch {
		case gap > r.maxGap(target, previous):
			r.failf("long gap", "%s, until %s", what, r.offset(s.at))
		case fits(before):
			r.observe(previous, true, fits(after), what)
		case fits(after):
			r.observe(s.at, false, true, what)
		case r.mayBeMakeUp(previous, s.at, before):
			last = previous.Add(before) // The next scrape must be on schedule again.
		case r.mayBeMakeUp(previous, s.at, after):
			last = previous.Add(after)
		default:
			// Each of the two steps of a reload can change the schedule.
			if offSchedule++; offSchedule > 2 || !r.spansSwitch(previous, s.at) {
				r.failf("scrape off schedule", "%s, until %s", what, r.offset(s.at))
			}
		}
	}
	if r.outcome().jobOf(target) != nil && r.end.Sub(last) > r.maxGap(target, last) {
		r.failf("long gap", "%s is not scraped at the end", target)
	}
}

// checkMarkers checks that a series gets a stale marker if and only if the next scrape lacks it.
// Prometheus writes none for the last scrape of a job that was removed or renamed.
func (r *configChange) checkMarkers(source string, scrapes []storedScrape, data map[string][]sample) {
	before, after := r.intervals(source)
	for i, s := range scrapes {
		// The markers for the last scrapes are checked with the next rollout, which may end them.
		if !r.contains(s.at.Add(markerDelay)) {
			continue
		}
		for series := range s.samples {
			row := data[series]
			next, _ := slices.BinarySearchFunc(row, s.at.UnixMilli()+1, func(x sample, t int64) int { return cmp.Compare(x.t, t) })
			marked := next < len(row) && value.IsStaleNaN(row[next].v)
			continues := false
			if i+1 < len(scrapes) {
				_, continues = scrapes[i+1].samples[series]
			}
			switch {
			case source != "" && r.endsJob(series, scrapes[i+1:]):
				if marked && !r.startsEarly(source, s.at) {
					r.failf("stale marker for a removed job", "%s at %s", series, r.offset(time.UnixMilli(row[next].t)))
				}
			case r.startsEarly(source, s.at) && continues:
			case continues && marked && after > before && r.spansSwitch(s.at, scrapes[i+1].at):
				// Prometheus does that too if the first scrape at a longer interval is late.
			case continues && marked:
				r.failf("false stale marker", "%s at %s", series, r.offset(time.UnixMilli(row[next].t)))
			case !continues && !marked:
				r.failf("missing stale marker", "%s after %s", series, r.offset(s.at))
			case !continues && time.UnixMilli(row[next].t).Sub(s.at) > markerDelay && !r.startsEarly(source, s.at):
				r.failf("late stale marker", "%s ends at %s, its marker is at %s", series, r.offset(s.at), r.offset(time.UnixMilli(row[next].t)))
			}
		}
	}
}

// endsJob reports whether the job of a series is gone after the rollout, and does not appear in the
// next of the later scrapes of its target.
func (r *configChange) endsJob(series string, later []storedScrape) bool {
	job := jobLabel.FindStringSubmatch(series)
	return !r.outcome().hasJob(job[1]) && (len(later) == 0 || !strings.Contains(formatScrape(later[0].samples), job[0]))
}

// checkRules checks the results of the recording rule. A reload may skip one evaluation.
func (r *configChange) checkRules(results []storedScrape) {
	var last time.Time
	switched := false
	for _, s := range results {
		if r.contains(s.at) {
			if gap := s.at.Sub(last); gap != rolloutEvaluations && (gap != 2*rolloutEvaluations || !r.spansSwitch(last, s.at)) {
				r.failf("rules off schedule", "%s between evaluations, until %s", gap, r.offset(s.at))
			}
			for series := range s.samples {
				n := revisionLabel.FindStringSubmatch(series)[1]
				isOld, isNew := n == fmt.Sprint(r.from.rules), n == fmt.Sprint(r.to.rules)
				r.observe(s.at, isOld, isNew, "rule result "+series)
				if len(s.samples) > 1 || switched && !isNew {
					r.failf("return to old rules", "%s at %s", series, r.offset(s.at))
				}
				switched = switched || !isOld
			}
		}
		if s.at.Before(r.end) {
			last = s.at
		}
	}
	if r.end.Sub(last) > 2*rolloutEvaluations {
		r.failf("rules off schedule", "no evaluation after %s", r.offset(last))
	}
}

// checkNotifications checks the relabeling of all alerts, and that none is false.
func (r *configChange) checkNotifications() {
	switched := false
	for _, a := range r.sent {
		if !r.contains(a.received) {
			continue
		}
		what := fmt.Sprintf("notification %+v", a.Labels)
		isOld, isNew := a.Labels.Route == fmt.Sprint(r.from.route), a.Labels.Route == fmt.Sprint(r.to.route)
		r.observe(a.received, isOld, isNew, what)
		if switched && !isNew {
			r.failf("return to old alert relabeling", "%s at %s", what, r.offset(a.received))
		}
		switched = switched || !isOld
		if a.Labels.Alertname == "Doubled" {
			r.failf("false alert", "%s at %s", what, r.offset(a.received))
		}
	}
}

// checkPresentAlert checks that the alert of a target fires without interruption while the target
// is configured, and is resolved soon after its last scrape.
func (r *configChange) checkPresentAlert(target string, scrapes []storedScrape) {
	before, after := r.from.jobOf(target), r.outcome().jobOf(target)
	job := cmp.Or(after, before)
	if job == nil || !r.outcome().hasJob(job.name) {
		return // The series of a removed job stay for the lookback delta.
	}
	stays := after != nil
	var last sentAlert
	for _, a := range r.sent {
		if a.Labels.Alertname != "Present" || a.Labels.Instance != target || a.Labels.Job != job.name || !a.received.Before(r.end) {
			continue
		}
		if r.contains(a.received) && stays && before != nil && before.name == job.name {
			if !a.EndsAt.After(a.received) {
				r.failf("false resolution", "%s at %s", target, r.offset(a.received))
			} else if !a.StartsAt.Equal(last.StartsAt) {
				r.failf("lost alert state", "the alert of %s starts again at %s", target, r.offset(a.StartsAt))
			}
		}
		last = a
	}
	switch {
	case stays && !last.EndsAt.After(r.end):
		r.failf("missing alert", "%s does not fire at the end", target)
	case !stays && r.contains(last.received):
		ended := scrapes[len(scrapes)-1].at
		if last.EndsAt.Sub(ended) > markerDelay+keepFiring+2*rolloutEvaluations {
			r.failf("removed target keeps alerting", "%s was last scraped at %s, and fires until %s", target, r.offset(ended), r.offset(last.EndsAt))
		}
	}
}
