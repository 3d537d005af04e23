// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

const (
	hour  = int64(3_600_000)
	every = int64(15_000)
)

// outage is a period during which a replica, its network link or its target is down.
type outage struct{ from, to int64 }

func within(t int64, all []outage) (end int64, in bool) {
	for _, o := range all {
		if o.from <= t && t < o.to {
			return o.to, true
		}
	}
	return 0, false
}

// drawOutages returns up to three random outages, each lasting at most the given number of
// milliseconds.
func drawOutages(rng *rand.Rand, chance float64, most int64) (out []outage) {
	for range 3 {
		if from := rng.Int64N(hour); rng.Float64() < chance {
			out = append(out, outage{from, from + rng.Int64N(most)})
		}
	}
	return out
}

// pairArrival is a sample with the time at which it reaches the cluster.
type pairArrival struct {
	sent
	at int64
}

// drawHour simulates two replicas that scrape one counter for an hour, and returns the samples in
// order of arrival. A replica that crashes loses its unsent samples. If worse is set, links and
// targets also fail, and one request in ten is retried.
func drawHour(rng *rand.Rand, worse bool) (all []pairArrival) {
	for by := Replica(1); by <= 2; by++ {
		dead := drawOutages(rng, 0.4, 600_000)
		var links, targets []outage
		if worse {
			links, targets = drawOutages(rng, 0.3, 900_000), drawOutages(rng, 0.3, 600_000)
		}
		skew, free, failed := rng.Int64N(200)-100, int64(0), false
		for t := rng.Int64N(every); t < hour; t += every {
			if _, off := within(t, dead); off {
				failed = false
				continue
			}
			x := pairArrival{sent{Sample: storage.Sample{T: t + skew, V: float64(t)}, by: by}, t + rng.Int64N(5000)}
			if _, off := within(t, targets); off {
				if failed {
					continue
				}
				x.V = math.Float64frombits(value.StaleNaN)
			}
			failed = x.IsStale()
			for end, off := within(x.at, links); off; end, off = within(x.at, links) {
				x.at = end + rng.Int64N(50)
			}
			if slices.ContainsFunc(dead, func(o outage) bool { return o.from > t && o.from < x.at }) {
				continue
			}
			x.at = max(x.at, free)
			free = x.at
			all = append(all, x)
			if worse && rng.IntN(10) == 0 {
				x.at += rng.Int64N(60_000)
				all = append(all, x)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b pairArrival) int { return cmp.Compare(a.at, b.at) })
	return all
}

// faults counts three kinds of defects in the stored series: gaps of more than 1.5 intervals that a
// sent sample could have filled, scrapes stored from both replicas, and apparent counter resets.
func faults(stored []sent, all []pairArrival) (gaps, duplicates, resets int) {
	for i := 1; i < len(stored); i++ {
		a, b := stored[i-1], stored[i]
		if a.IsStale() || b.IsStale() {
			continue
		}
		if 2*(b.T-a.T) < every {
			duplicates++
		}
		if b.V < a.V {
			resets++
		}
		if 2*(b.T-a.T) > 3*every+2*slack && slices.ContainsFunc(all, func(x pairArrival) bool {
			return !x.IsStale() && 2*(x.T-a.T) >= every && 2*(b.T-x.T) >= every
		}) {
			gaps++
		}
	}
	return gaps, duplicates, resets
}

// While replicas crash and recover, the stored series has no avoidable gaps and no duplicates.
func TestSimulatedOutages(t *testing.T) {
	for _, c := range []struct {
		worse       bool
		hours, most int
	}{{false, 1500, 0}, {true, 1500, 3}} {
		rng := rand.New(rand.NewPCG(1, 2))
		gaps, duplicates, resets, stored := 0, 0, 0, 0
		for range c.hours {
			all := drawHour(rng, c.worse)
			s := &series{allowOOO: true}
			for _, x := range all {
				s.append(x.sent)
			}
			h, d, r := faults(s.stored, all)
			gaps, duplicates, resets, stored = gaps+h, duplicates+d, resets+r, stored+len(s.stored)
		}
		require.LessOrEqual(t, gaps, c.most, "only simultaneous failures may leave a gap")
		require.Zero(t, duplicates)
		require.Zero(t, resets)
		require.Greater(t, stored, c.hours*100)
	}
}
