// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// On a busy machine, even the reference misses scrapes, and a replica may do so while its partner
// is down. This file finds those times from the samples that the senders produced. It never looks
// at the cluster's results, so a wrong result cannot excuse itself.

const (
	// reportSeries is the number of series that Prometheus adds to each scrape, such as up.
	reportSeries = 5
	// ruleGroup is the index of the rule evaluations among the targets.
	ruleGroup = targets
	// recordedSeries is the number of series that the recording rules produce.
	recordedSeries = 4
	// timely is the delivery latency, in intervals, up to which the cluster must wait for a healthy
	// replica. It holds 8 samples of the other replica, and up to two of those cover the offset
	// between the replicas and the scrape duration.
	timely = 6
)

// scrape is a scrape of a target or an evaluation of the rule group.
type scrape struct {
	t        int64
	delay    int64 // from t until the target read its values
	accepted int64 // time at which the cluster had accepted all samples
	missing  int   // number of samples that were never sent
	failed   bool  // failed although the target was alive
}

// good reports whether the scrape succeeded and reached the cluster completely and in time.
func (s scrape) good() bool { return s.missing == 0 && !s.failed && s.accepted-s.t <= timely*every }

// scrapes holds the scrapes of one target by one sender, in time order.
type scrapes []scrape

// search returns the index of the first scrape at or after t.
func (all scrapes) search(t int64) int {
	i, _ := slices.BinarySearchFunc(all, t, func(s scrape, t int64) int { return cmp.Compare(s.t, t) })
	return i
}

func (all scrapes) during(s span) scrapes { return all[all.search(s.from):all.search(s.to+1)] }

// regular reports whether good scrapes, at most 1.5 intervals apart, cover s.
func (all scrapes) regular(s span) bool {
	first, last := all.search(s.from+1)-1, all.search(s.to)
	if first < 0 || last == len(all) {
		return false
	}
	for i := first; i <= last; i++ {
		if !all[i].good() || i > first && 2*(all[i].t-all[i-1].t) > 3*every {
			return false
		}
	}
	return true
}

// timeline holds the scrapes of one sender by target, followed by its rule evaluations.
type timeline [targets + 1]scrapes

var (
	targetLabel = regexp.MustCompile(`\bn"?[=:]"(\d+)"`)
	metricLabel = regexp.MustCompile(`__name__="([^"]+)"`)
)

// targetOf returns the target of a series, or ruleGroup. It accepts series keys and JSON.
func targetOf(series string) int {
	found := targetLabel.FindStringSubmatch(series)
	if found == nil || strings.Contains(series, "pair:") || strings.Contains(series, "ALERTS") {
		return ruleGroup
	}
	n, _ := strconv.Atoi(found[1])
	return n
}

func metricOf(key string) string { return metricLabel.FindStringSubmatch(key)[1] }

// timeline reconstructs the scrapes of a sender from its samples.
func (f *farm) timeline(samples map[string][]sent) (out timeline) {
	var byTime [len(out)]map[int64]scrape
	for n := range byTime {
		byTime[n] = map[int64]scrape{}
	}
	for key, all := range samples {
		n, metric := targetOf(key), metricOf(key)
		for _, x := range all {
			s, ok := byTime[n][x.t]
			if !ok {
				s = scrape{t: x.t, missing: reportSeries}
				if n == ruleGroup {
					s.missing = recordedSeries
				}
			}
			s.accepted = max(s.accepted, x.accepted)
			if !x.stale && !strings.HasPrefix(metric, "ALERTS") {
				s.missing--
				switch metric {
				case "scrape_samples_scraped":
					s.missing += int(x.v)
				case "up":
					s.failed = x.v == 0 && !f.dead(n, span{x.t, x.t + every})
				case "pair_ms_total":
					s.delay = max(0, f.began.UnixMilli()+int64(x.v)-x.t)
				}
			}
			byTime[n][x.t] = s
		}
	}
	for n, all := range byTime {
		out[n] = slices.SortedFunc(maps.Values(all), func(a, b scrape) int { return cmp.Compare(a.t, b.t) })
	}
	return out
}

// conditions describes what the senders achieved during a run.
type conditions struct {
	reference  timeline
	replicas   [2]timeline
	restarts   [2][]span
	incomplete map[string]span // See firstScrapes.
	unended    map[int][]span  // See unendedPods.
}

// around returns the span from before intervals before t to after intervals after it.
func around(t, before, after int64) span { return span{t - before*every, t + after*every} }

// covered reports whether a replica scraped target n regularly at every moment of s. The replicas
// may take turns if they overlap by a few intervals.
func (c *conditions) covered(n int, s span) bool {
	for t := s.from; t <= s.to; t += every {
		if near := around(t, 2, 2); !c.replicas[0][n].regular(near) && !c.replicas[1][n].regular(near) {
			return false
		}
	}
	return true
}

// failedUnopposed reports whether one replica could not reach target n at t, while the queue of the
// other one had been stuck for so long that it counted as dead. The end of its backlog is on time,
// but the zeros of up are stored by then.
func (c *conditions) failedUnopposed(n int, t int64) bool {
	for i, r := range c.replicas {
		if slices.ContainsFunc(r[n].during(around(t, 2, 0)), func(x scrape) bool { return x.failed }) &&
			slices.ContainsFunc(c.replicas[1-i][n].during(span{0, t}), func(x scrape) bool {
				return x.accepted != never && x.accepted > t-every && x.accepted-x.t > timely*every
			}) {
			return true
		}
	}
	return false
}

// deliveries returns the number of replicas that scraped target n regularly during s, and whose
// scrapes the cluster had accepted before the time asked.
func (c *conditions) deliveries(n int, s span, asked int64) (count int) {
	for _, r := range c.replicas {
		if r[n].regular(s) && !slices.ContainsFunc(r[n].during(s), func(x scrape) bool { return x.accepted >= asked }) {
			count++
		}
	}
	return count
}

// beginsDuring reports whether a histogram of target n had its first scrapes during s.
func (c *conditions) beginsDuring(n int, s span) bool {
	for family, first := range c.incomplete {
		if first.overlaps(s) && strings.Contains(family, "pair_pod_classic") && targetOf(family) == n {
			return true
		}
	}
	return false
}

// hadInput reports whether the rules had complete data during s.
func (l *timeline) hadInput(s span) bool {
	s.from -= ruleRange * every
	return !slices.ContainsFunc(ruleTargets, func(n int) bool { return !l[n].regular(s) })
}

// sound reports whether the rules were evaluated regularly and on complete data during s.
func (l *timeline) sound(s span) bool { return l.hadInput(s) && l[ruleGroup].regular(s) }

// rulesCovered reports whether one replica's rule results were sound during s, and the other's
// either had complete data too or followed a restart. The cluster can detect a restart from the
// missing evaluations, but not a missed scrape behind a rule result.
func (c *conditions) rulesCovered(s span) bool {
	for i := range c.replicas {
		// A restarted Prometheus takes up to 5 seconds to discover its targets.
		recently := span{s.from - (ruleRange+2)*every - 5000, s.to + 2*every}
		if c.replicas[i].sound(s) && (c.replicas[1-i].hadInput(s) || slices.ContainsFunc(c.restarts[1-i], recently.overlaps)) {
			return true
		}
	}
	return false
}

// delay returns the longest delay of any scrape of the targets during s, in intervals.
func (c *conditions) delay(targets []int, s span) float64 {
	var longest int64
	for _, l := range []*timeline{&c.reference, &c.replicas[0], &c.replicas[1]} {
		for _, n := range targets {
			for _, x := range l[n].during(s) {
				longest = max(longest, x.delay)
			}
		}
	}
	return float64(longest) / float64(every)
}
