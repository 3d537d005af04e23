// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package pairs_test

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// decode converts stored samples. Each counts as accepted at its own timestamp.
func decode(data client.Data) map[string][]sent {
	out := map[string][]sent{}
	for key, samples := range data {
		for _, s := range samples {
			x := sent{t: s.T, accepted: s.T, v: math.Float64frombits(s.Bits)}
			x.stale = value.IsStaleNaN(x.v) || strings.Contains(strings.ToLower(s.Hist), "sum:nan")
			out[key] = append(out[key], x)
		}
	}
	return out
}

// during returns the samples in s.
func during(all []sent, s span) []sent {
	from, _ := slices.BinarySearchFunc(all, s.from, sent.compareTime)
	to, _ := slices.BinarySearchFunc(all, s.to+1, sent.compareTime)
	return all[from:max(from, to)]
}

var counterName = regexp.MustCompile(`^pair_.*_(total|bucket|sum|count)$`)

// checkSamples returns a finding for each stored sample in s that no replica sent, that duplicates
// the other replica's, or that makes a counter go back, and for each gap that a replica could have
// filled. Duplicates and gaps only count while a replica scraped and delivered on time.
func (f *farm) checkSamples(stored, arrived map[string][]sent, c *conditions, s span) (found []string) {
	for _, key := range slices.Sorted(maps.Keys(stored)) {
		n, counter := targetOf(key), counterName.MatchString(metricOf(key))
		family := familyMember.ReplaceAllString(key, "")
		var last sent // the previous sample that is not a stale marker
		ended := false
		first := false // whether last begins or resumes the series
		for _, x := range during(stored[key], s) {
			note := func(problem string) {
				near := span{max(last.t, x.t-10*every) - 2*every, x.t + 2*every}
				found = append(found, fmt.Sprintf("%s at %d: %s\n  sent:%s\n  stored:%s",
					key, x.t-f.began.UnixMilli(), problem, f.format(during(arrived[key], near)), f.format(during(stored[key], near))))
			}
			for _, y := range during(arrived[key], span{x.t, x.t}) {
				if x.stale == y.stale && (x.stale || x.v == y.v) {
					x.by += y.by
				}
			}
			switch {
			case x.stale: // The cluster adds a marker if the replica that should send it has died.
			case x.by == "":
				note("no replica sent this sample")
			case last.by == "":
			case counter && x.v < last.v:
				note("the counter goes back")
			case ended:
			case x.v != 0 && last.v == 0 && metricOf(key) == "up": // A success may follow a failure at once.
			case first && metricOf(key) == "ALERTS": // The other state ends there, so that sample is needed.
			case !strings.ContainsAny(x.by, last.by) && 2*(x.t-last.t) < every*8/10 && c.onSchedule(n, x.t) && !c.undecidable(family, last.t):
				note("duplicate sample")
			case n != ruleGroup && x.t-last.t > maxGap(c, n, span{last.t, x.t}) && c.fills(n, arrived[key], span{last.t, x.t}):
				note(fmt.Sprintf("gap of %d ms", x.t-last.t))
			}
			if !x.stale {
				last, first = x, ended || last.by == ""
			}
			ended = x.stale
		}
	}
	for key, all := range arrived {
		n := targetOf(key)
		if all = during(all, s); len(stored[key]) == 0 && len(all) > 0 && n != ruleGroup && c.fills(n, all, s) {
			found = append(found, key+": the series is missing")
		}
	}
	return found
}

// maxGap returns the longest acceptable distance between two stored samples: half an interval, the
// distance between two scrapes of the next replica, and the delay for which a counter may go back.
func maxGap(c *conditions, n int, s span) int64 {
	return 2*every + int64(c.delay([]int{n}, s)*float64(every))
}

// fills reports whether a replica that scraped regularly delivered a sample well inside the gap.
func (c *conditions) fills(n int, arrived []sent, gap span) bool {
	return slices.ContainsFunc(during(arrived, span{gap.from + every, gap.to - every}), func(x sent) bool {
		return !x.stale && c.replicas[x.by[0]-'a'][n].regular(around(x.t, 1, 1))
	})
}

// onSchedule reports whether no replica scraped target n twice within 0.8 intervals shortly before
// t. Prometheus does that after a stall, and the cluster then has to assume a shorter interval.
func (c *conditions) onSchedule(n int, t int64) bool {
	for _, r := range c.replicas {
		recent := r[n].during(around(t, 4, 1))
		for i := 1; i < len(recent); i++ {
			if recent[i].t-recent[i-1].t < every*8/10 {
				return false
			}
		}
	}
	return true
}

var familyMember = regexp.MustCompile(`_(bucket|sum|count)\b|,(le|quantile)="[^"]*"`)

// firstScrapes returns, for each family, the timestamps of the samples that arrived before all of
// its series had. The cluster cannot know that those scrapes are incomplete.
func firstScrapes(arrived map[string][]sent) map[string]span {
	known := map[string]int64{}
	for key, all := range arrived {
		family := familyMember.ReplaceAllString(key, "")
		first := slices.MinFunc(all, func(a, b sent) int { return cmp.Compare(a.accepted, b.accepted) })
		known[family] = max(known[family], first.accepted)
	}
	out := map[string]span{}
	for key, all := range arrived {
		family := familyMember.ReplaceAllString(key, "")
		for _, x := range during(all, span{0, min(known[family], never-1)}) {
			// A request without a response may have been applied at any time.
			if s, ok := out[family]; x.accepted <= known[family] || x.accepted == never {
				if !ok {
					s = span{x.t, x.t}
				}
				out[family] = span{min(s.from, x.t), max(s.to, x.t)}
			}
		}
	}
	return out
}

// unendedPods returns, by target, how long the pods may stay visible that no replica scraped twice,
// and that only one of the two ended. See "End of a series" in package dedup.
func unendedPods(arrived map[string][]sent) map[int][]span {
	const lookbackDelta = 5 * time.Minute
	out := map[int][]span{}
	for key, all := range arrived {
		scrapes := slices.DeleteFunc(slices.Clone(all), func(x sent) bool { return x.stale })
		onceEach := len(scrapes) == 2 && scrapes[0].by != scrapes[1].by
		if metricOf(key) == "pair_pod_memory" && onceEach && len(all) == 3 {
			n := targetOf(key)
			out[n] = append(out[n], span{all[2].t, all[2].t + lookbackDelta.Milliseconds()})
		}
	}
	return out
}

// undecidable reports whether the cluster had to store a scrape of a family without knowing all its
// series, or without a timely alternative.
func (c *conditions) undecidable(family string, t int64) bool {
	return t <= c.incomplete[family].to || !c.covered(targetOf(family), around(t, 1, 1))
}

// partialScrapes returns a finding for each time in s at which only some series of a histogram or
// summary have a sample, unless excused is true for the family and time. The findings count from origin.
func partialScrapes(stored map[string][]sent, excused func(string, int64) bool, s span, origin int64) (found []string) {
	members, samples := map[string]int{}, map[string]map[int64]int{}
	for key, all := range stored {
		family := familyMember.ReplaceAllString(key, "")
		if members[family]++; samples[family] == nil {
			samples[family] = map[int64]int{}
		}
		for _, x := range during(all, s) {
			if !x.stale {
				samples[family][x.t]++
			}
		}
	}
	for _, family := range slices.Sorted(maps.Keys(members)) {
		for _, t := range slices.Sorted(maps.Keys(samples[family])) {
			if n := samples[family][t]; n < members[family] && !excused(family, t) {
				found = append(found, fmt.Sprintf("%s at %d: %d of %d series", family, t-origin, n, members[family]))
			}
		}
	}
	return found
}

// format lists samples as the sender and the milliseconds since the start, followed by "!" for a
// stale marker, and by the delivery latency.
func (f *farm) format(samples []sent) string {
	var b strings.Builder
	for _, x := range samples {
		fmt.Fprintf(&b, " %s%d", x.by, x.t-f.began.UnixMilli())
		if x.stale {
			b.WriteByte('!')
		}
		if x.accepted == never {
			b.WriteString("(unconfirmed)")
		} else if x.by != "" {
			fmt.Fprintf(&b, "(+%d)", x.accepted-x.t)
		}
	}
	return b.String()
}
