// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querystats

import (
	"cmp"
	"slices"
	"time"

	"github.com/prometheus/common/model"
)

// Cost is the cost of some executions of a query.
type Cost struct {
	Count           int64   `json:"count"`
	CPUSeconds      float64 `json:"sumCpuSeconds"`
	DurationSeconds float64 `json:"sumDurationSeconds"`
	PeakMemoryBytes int64   `json:"peakMemoryBytes"`
}

func (c *Cost) add(other Cost) {
	c.Count += other.Count
	c.CPUSeconds += other.CPUSeconds
	c.DurationSeconds += other.DurationSeconds
	c.PeakMemoryBytes = max(c.PeakMemoryBytes, other.PeakMemoryBytes)
}

// Total describes the executions of a query over time ranges of the same length.
type Total struct {
	Subject
	TimeRangeSeconds int64 `json:"timeRangeSeconds"`
	Cost
	// Caller and LastSeen describe the execution that finished last.
	Caller   Caller    `json:"caller"`
	LastSeen time.Time `json:"lastSeen"`
}

// Totals has the queries of one node, by a key that is the same on all nodes.
type Totals map[uint64]Total

// Rankings lists the most expensive queries of a period.
type Rankings struct {
	TopN        int     `json:"topN"`
	MaxLifetime string  `json:"maxLifetime"`
	ByCPU       []Total `json:"topBySumCpu"`
	ByMemory    []Total `json:"topByPeakMemory"`
	ByCount     []Total `json:"topByCount"`
}

// Rank adds up the totals of the nodes and returns the first n queries of each ranking.
func Rank(nodes []Totals, period time.Duration, n int) Rankings {
	merged := Totals{}
	for _, totals := range nodes {
		for key, t := range totals {
			other := merged[key]
			if other.LastSeen.After(t.LastSeen) {
				t, other = other, t
			}
			t.add(other.Cost)
			merged[key] = t
		}
	}
	var all []candidate
	for key, t := range merged {
		all = append(all, candidate{key, t.Cost})
	}
	rank := func(by measure) []Total {
		ranking := []Total{}
		for _, c := range highest(all, by, n) {
			ranking = append(ranking, merged[c.key])
		}
		return ranking
	}
	return Rankings{TopN: n, MaxLifetime: model.Duration(period).String(), ByCPU: rank(byCPU), ByMemory: rank(byMemory), ByCount: rank(byCount)}
}

type candidate struct {
	key uint64
	Cost
}

// A measure returns the value that a ranking is sorted by.
type measure func(Cost) float64

func byCPU(c Cost) float64    { return c.CPUSeconds }
func byMemory(c Cost) float64 { return float64(c.PeakMemoryBytes) }
func byCount(c Cost) float64  { return float64(c.Count) }

// highest returns the n highest candidates in descending order. n must be positive. It does not sort
// all candidates, because queries wait during an eviction.
func highest(all []candidate, by measure, n int) []candidate {
	compare := func(a, b candidate) int {
		return cmp.Or(cmp.Compare(by(b.Cost), by(a.Cost)), cmp.Compare(a.key, b.key))
	}
	best := make([]candidate, 0, n)
	for _, c := range all {
		if len(best) == n && compare(c, best[n-1]) > 0 {
			continue
		}
		i, _ := slices.BinarySearchFunc(best, c, compare)
		best = slices.Insert(best[:min(len(best), n-1)], i, c)
	}
	return best
}
