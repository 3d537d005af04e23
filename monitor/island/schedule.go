// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"slices"
	"sort"
	"sync"

	"github.com/prometheus/prometheus/model/labels"

	own "github.com/deucaliondb/deucalion/storage"
)

const (
	// maxJitter limits how far from its schedule a sample counts as punctual, in milliseconds.
	maxJitter = 250
	// duplicateWindow replaces the interval of a series that has no known schedule, in milliseconds.
	duplicateWindow = 2000
)

// schedule divides the time into the scrape intervals of one series. The distance between two
// samples does not show whether they share an interval, because a scrape can be late by most of one.
type schedule struct {
	interval int64
	anchor   int64 // The time of a punctual sample, or own.NoTime.
	exact    bool  // Whether the scraper has stated it. Otherwise it is estimated from the samples.
}

// schedules holds the exact schedules of the targets that this process has scraped as an island. A
// few late samples are too little for an estimate. Safe for concurrent use.
type schedules struct {
	mu   sync.Mutex
	byUp map[uint64]schedule // By the hash of the series up. The zero value means that it has changed.
}

func (all *schedules) record(up labels.Labels, s schedule) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byUp == nil {
		all.byUp = map[uint64]schedule{}
	}
	old, found := all.byUp[up.Hash()]
	if found && (old.interval != s.interval || (s.anchor-old.anchor)%s.interval != 0) {
		s = schedule{}
	}
	all.byUp[up.Hash()] = s
}

func (all *schedules) get(up labels.Labels) schedule {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byUp[up.Hash()]
}

// estimateSchedule returns the schedule at the first local sample.
func estimateSchedule(local, known []own.Sample) schedule {
	s := schedule{interval: scrapeInterval(local, known), anchor: own.NoTime}
	for n := 1; n < len(local) && s.anchor == own.NoTime; n++ {
		s.observe(local[n-1].T, local[n].T)
	}
	for n := len(known) - 1; n > 0 && s.anchor == own.NoTime; n-- {
		s.observe(known[n-1].T, known[n].T)
	}
	return s
}

func (s *schedule) jitter() int64 { return min(s.interval/20, maxJitter) }

// fits reports whether a series follows the estimated interval. Timestamps that a target exposes, as
// cAdvisor does, may not: those of two consecutive scrapes can be any distance apart.
func (s *schedule) fits(local, known []own.Sample) bool {
	tolerance := s.jitter() / 5 // Most scrapes meet this, but few random timestamps do.
	var gaps, regular int
	// The replicated samples alone are enough, because an overloaded island scrapes irregularly.
	for _, samples := range [][]own.Sample{known, local} {
		for n := 1; n < len(samples); n++ {
			gaps++
			if (samples[n].T-samples[n-1].T+tolerance)%s.interval <= 2*tolerance {
				regular++
			}
		}
		// One regular gap proves nothing, because the estimate is one of the gaps.
		if regular > 1 && 2*regular >= gaps {
			return true
		}
	}
	return false
}

// observe takes two consecutive samples as punctual if they are one interval apart.
func (s *schedule) observe(previous, t int64) {
	deviation := t - previous - s.interval
	if max(deviation, -deviation) <= s.jitter() {
		s.anchor = t
	}
}

// advance returns the start of the interval of local[n]. It follows the samples, because an error
// in the estimate would add up. Without a punctual sample, the interval is centered on local[n].
func (s *schedule) advance(local []own.Sample, n int) (start int64) {
	t := local[n].T
	if n+1 < len(local) && !s.exact {
		s.observe(t, local[n+1].T)
	}
	if s.anchor == own.NoTime {
		return t - s.interval/2
	}
	delay := (t - s.anchor + s.jitter()) % s.interval
	if delay < 0 {
		delay += s.interval
	}
	return t - delay
}

// hasSample reports whether one of the sorted samples is in the given milliseconds from start.
func hasSample(samples []own.Sample, start, length int64) bool {
	n := sort.Search(len(samples), func(n int) bool { return samples[n].T >= start })
	return n < len(samples) && samples[n].T < start+length
}

// scrapeInterval estimates the interval in milliseconds as the median distance between two samples.
// The smallest distance would be too short after a late scrape, and the largest may span an outage.
// It returns duplicateWindow if there are too few samples.
func scrapeInterval(samples, fallback []own.Sample) int64 {
	const enough = 4
	if len(samples) < enough && len(fallback) >= enough {
		samples = fallback
	}
	if len(samples) < 2 {
		return duplicateWindow
	}
	gaps := make([]int64, 0, 32) // A constant capacity needs no allocation.
	for n, x := range samples[1:] {
		gaps = append(gaps, x.T-samples[n].T)
	}
	slices.Sort(gaps)
	return max(gaps[(len(gaps)-1)/2], 1)
}
