// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pairs_test

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/test/client"
)

// slack is the tolerated scrape jitter in milliseconds.
const slack = 100

// stored splits a series into its regular samples and the timestamps of its stale markers.
func stored(samples []client.Sample) (out []sent, staleTimes []int64) {
	for _, s := range samples {
		v := math.Float64frombits(s.Bits)
		if value.IsStaleNaN(v) || strings.Contains(strings.ToLower(s.Hist), "sum:nan") {
			staleTimes = append(staleTimes, s.T)
		} else {
			out = append(out, sent{t: s.T, v: v})
		}
	}
	return out, staleTimes
}

// check returns a finding for each duplicate sample, each wrong value, and each gap that a
// delivered sample could have filled.
func (f *farm) check(t *testing.T, data client.Data, arrived map[string][]sent) (found []string) {
	t.Helper()
	every := interval.Milliseconds()
	for key, sent := range arrived {
		own, staleTimes := stored(data[key])
		report := func(i int, problem string) {
			found = append(found, fmt.Sprintf("%s: %s\n%s", key, problem, f.around(own, sent, own[i].t-3*every, own[i].t+5*every)))
		}
		for i := range own {
			if at := own[i].t - f.began.UnixMilli(); strings.Contains(key, "pair_ms_total") && (own[i].v < float64(at-slack) || own[i].v > float64(at+every)) {
				report(i, fmt.Sprintf("%v at %d", own[i].v, at))
			}
			if i+1 == len(own) {
				continue
			}
			from, to := own[i].t, own[i+1].t
			if 2*(to-from) < every-2*slack {
				report(i, "duplicate sample")
			}
			gapStart := from
			for _, end := range staleTimes {
				// The series was marked stale in time.
				if end > from && 2*(end-from) <= 3*every+2*slack {
					gapStart = end
				}
			}
			if 2*(to-from) > 3*every+2*slack && fills(sent, gapStart, to) {
				report(i, fmt.Sprintf("gap of %d ms", to-from))
			}
		}
	}
	slices.Sort(found)
	return found
}

// partialScrapes returns the number of scrapes that are only partly stored.
func partialScrapes(data client.Data) (n int) {
	target := regexp.MustCompile(`n="\d+"`)
	times := map[string]map[int64]int{}
	series := map[string]int{}
	for key, samples := range data {
		k := target.FindString(key)
		if series[k]++; times[k] == nil {
			times[k] = map[int64]int{}
		}
		own, _ := stored(samples)
		for _, x := range own {
			times[k][x.t]++
		}
	}
	for k, all := range times {
		for _, have := range all {
			if have < series[k] && have > 5 { // A failed scrape has five series.
				n++
			}
		}
	}
	return n
}

// fills reports whether a delivered sample lies in the gap between from and to.
func fills(all []sent, from, to int64) bool {
	half := interval.Milliseconds() / 2
	return slices.ContainsFunc(all, func(x sent) bool { return !x.stale && x.t-from >= half && to-x.t >= half })
}

// around formats the delivered and the stored samples between from and to, with timestamps in
// milliseconds since the start.
func (f *farm) around(own, all []sent, from, to int64) string {
	var b strings.Builder
	b.WriteString("  arrived:")
	for _, x := range all {
		if x.t >= from && x.t <= to {
			fmt.Fprintf(&b, " %s%d", x.by, x.t-f.began.UnixMilli())
			if x.stale {
				b.WriteByte('!')
			}
		}
	}
	b.WriteString("\n  stored:")
	for _, x := range own {
		if x.t >= from && x.t <= to {
			fmt.Fprintf(&b, " %d", x.t-f.began.UnixMilli())
		}
	}
	return b.String()
}

// seconds formats d as a PromQL range.
func seconds(d time.Duration) string { return fmt.Sprintf("[%ds]", int(d.Seconds())) }
