// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package suspects

import (
	"cmp"
	"slices"
	"time"
)

// QuarantinedWork describes quarantined work.
type QuarantinedWork struct {
	Kind  string    `json:"kind"`
	Name  string    `json:"name"`
	Nodes []string  `json:"nodes"` // Nodes that crashed while running it.
	Until time.Time `json:"until"` // When one node may try it again.
}

// quarantined returns the work that is currently quarantined, or nil if there is none.
func (q *Quarantine) quarantined(now time.Time) (out []QuarantinedWork) {
	q.mu.Lock()
	crashes := q.crashesLocked()
	q.mu.Unlock()
	seen := map[uint64]bool{}
	for _, e := range crashes {
		for _, w := range e.Doing {
			if seen[w.ID] {
				continue
			}
			seen[w.ID] = true
			if v := judge(slices.Clone(crashes), w.ID); len(v.nodes) > 1 && now.Before(v.until) {
				out = append(out, QuarantinedWork{w.Kind, w.Name, v.nodes, v.until.UTC()})
			}
		}
	}
	return out
}

const (
	// crashWindow is the longest time between two crashes that are attributed to one cause. It is
	// also the length of the first quarantine.
	crashWindow = 10 * time.Minute
	// maxQuarantine limits the length of the quarantine, which doubles with each further crash.
	maxQuarantine = 4 * time.Hour
)

// verdict is the result of checking one work item against the known crashes.
type verdict struct {
	nodes []string // Nodes that crashed while running it, in order. It takes two for a quarantine.
	until time.Time
}

// judge looks for a sequence of crashes during the work with the given ID. If the work had already
// succeeded on a node that crashed, earlier crashes are not attributed to it. Otherwise a
// frequently evaluated rule would be blamed whenever a leader is killed.
func judge(crashes []Crash, id uint64) verdict {
	slices.SortFunc(crashes, func(a, b Crash) int { return cmp.Or(a.when.Compare(b.when), cmp.Compare(a.Run, b.Run)) })
	var sequence []*Crash
	isFirst := false
	for i := range crashes {
		e := &crashes[i]
		w := e.work(id)
		if w == nil {
			continue
		}
		if isFirst = w.First; !isFirst || len(sequence) > 0 &&
			e.when.Sub(sequence[len(sequence)-1].when) > quarantineDuration(len(sequence))+crashWindow {
			sequence = sequence[:0]
		}
		sequence = append(sequence, e)
	}
	// The first write that crashes a node is never announced, so a node that is still down may have
	// been running the same write.
	if len(sequence) == 1 && isFirst && sequence[0].work(id).Kind == string(Write) {
		for i := range crashes {
			if e := &crashes[i]; e.Guessed && e.Node != sequence[0].Node && e.work(id) == nil &&
				e.when.Sub(sequence[0].when).Abs() <= crashWindow {
				sequence = append(sequence, e)
				break
			}
		}
	}
	var v verdict
	for _, e := range sequence {
		v.nodes = append(v.nodes, e.Node)
		if until := e.when.Add(quarantineDuration(len(sequence))); until.After(v.until) {
			v.until = until
		}
	}
	return v
}

// quarantineDuration returns the length of the quarantine after the given number of crashes.
func quarantineDuration(crashes int) time.Duration {
	if crashes < 2 {
		return 0
	}
	return min(crashWindow<<min(crashes-2, 10), maxQuarantine)
}
