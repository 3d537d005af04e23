// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockdedup

import (
	"cmp"
	"slices"
	"sort"
)

const (
	// minOutage is the shortest absence after which a replica may have lost its data.
	minOutage = 10 * minute
	// warmUp is how long the recording rules of such a replica may be wrong, because they evaluate
	// ranges that it has no samples for.
	warmUp = 60 * minute
)

// health ranks the scrapes of all replicas. A scrape is only used where there are no healthier
// ones.
type health uint8

const (
	healthy  health = iota
	warming         // Within warmUp after an outage of the replica.
	degraded        // The value of up is 0, or an alert is only pending.
	stale           // All samples are stale markers.
)

// scrape is a time at which a replica has samples of a family.
type scrape struct {
	t, interval int64
	replica     int32
	index       int32 // Position in the timeline of the replica.
	health      health
}

// follows reports whether s is the scrape after prev in the timeline of one replica.
func (s scrape) follows(prev scrape) bool {
	return s.replica == prev.replica && s.index == prev.index+1
}

func byTime(a, b scrape) int { return cmp.Compare(a.t, b.t) }

// timeline returns the scrapes of one replica, reusing buf.
func timeline(buf []scrape, group []*candidate, replica int) []scrape {
	out := buf[:0]
	for _, c := range group {
		k := c.tracks[replica]
		if k == nil {
			continue
		}
		known, at := len(out), 0
		for i, p := range k.points {
			h := healthy
			if p.stale() {
				h = stale
			} else if replica != stored && (c.pending || c.up && p.v == 0) {
				h = degraded
			}
			for at < known && out[at].t < p.t {
				at++
			}
			if at < known && out[at].t == p.t {
				out[at].health = min(out[at].health, h)
			} else {
				// The interval is that of the series, because members may have different timestamps.
				out = append(out, scrape{t: p.t, interval: k.interval(i), replica: int32(replica), health: h})
			}
		}
		if known > 0 && len(out) > known {
			slices.SortFunc(out, byTime)
		}
	}
	for i := range out {
		out[i].index = int32(i)
	}
	return out
}

// markWarmUps demotes the scrapes of each replica after an outage that another replica did not
// have.
func markWarmUps(timelines [][]scrape) {
	for _, own := range timelines[stored+1:] {
		until := int64(0)
		warm := true
		for i := range own {
			s := &own[i]
			from := s.t - 2*minOutage
			if i > 0 {
				from = max(from, own[i-1].t+1)
			}
			if s.t-from >= minOutage && slices.ContainsFunc(timelines, func(other []scrape) bool { return active(other, from, s.t) }) {
				warm, until = false, s.t+warmUp
			}
			if warm = warm || s.t >= until; !warm {
				s.health = max(s.health, warming)
			}
		}
	}
}

// active reports whether a timeline has several scrapes in [from, to), starting at least minOutage
// before the end.
func active(timeline []scrape, from, to int64) bool {
	rest := timeline[sort.Search(len(timeline), func(i int) bool { return timeline[i].t >= from }):]
	return len(rest) >= 3 && rest[0].t <= to-minOutage && rest[2].t < to
}
