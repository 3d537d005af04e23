// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"cmp"
	"slices"
	"time"
)

const (
	// crashWindow is the longest time between two crashes that are attributed to one cause. It is
	// also the length of the first quarantine.
	crashWindow = 10 * time.Minute
	// maxQuarantine limits the length of the quarantine, which doubles with each further crash.
	maxQuarantine = 4 * time.Hour
	// loopCrashes is the number of crashes of one node after which that node alone stops running the
	// work. This ends a crash loop if no other node gets to try the work, as in a single-node
	// cluster.
	loopCrashes = 3
	// powerCutWindow is the largest difference between the reported times of simultaneous crashes.
	// It allows for heartbeatInterval and clock skew.
	powerCutWindow = 5 * time.Second
)

// verdict is the result of checking one work item against the known crashes.
type verdict struct {
	nodes []string // Nodes that crashed while running it, in order.
	// until is the end of the quarantine on all nodes. It is zero unless two different nodes crashed.
	until time.Time
	// localUntil holds the end of the quarantine on each node that was in a crash loop.
	localUntil map[string]time.Time
}

// untilOn returns the end of the quarantine on a node, or zero if the work was never quarantined
// there.
func (v verdict) untilOn(node string) time.Time { return later(v.until, v.localUntil[node]) }

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// judge decides where and for how long the work with the given ID is quarantined.
func judge(crashes []Crash, id uint64) (v verdict) {
	slices.SortFunc(crashes, func(a, b Crash) int { return cmp.Or(a.when.Compare(b.when), cmp.Compare(a.Run, b.Run)) })
	var first *Crash // The first crash that was not part of a power cut.
	var last time.Time
	strikes, byNode := 0, map[string]int{}
	for _, e := range withUnannouncedWrite(crashSequence(crashes, id), crashes, id) {
		others := powerCut(crashes, e)
		// Work that was running on several of the nodes may have crashed them all at once.
		if len(others) > 0 && !slices.ContainsFunc(others, func(o *Crash) bool { return o.work(id) != nil }) {
			continue
		}
		v.nodes = append(v.nodes, e.Node)
		if byNode[e.Node]++; byNode[e.Node] >= loopCrashes {
			if v.localUntil == nil {
				v.localUntil = map[string]time.Time{}
			}
			v.localUntil[e.Node] = e.when.Add(quarantineDuration(byNode[e.Node] - loopCrashes + 2))
		}
		switch {
		case len(others) > 0:
			continue
		case first == nil:
			first, strikes = e, 1
		case strikes > 1 || e.Node != first.Node:
			strikes++
		}
		last = later(last, e.when)
	}
	if strikes > 1 {
		v.until = last.Add(quarantineDuration(strikes))
	}
	return v
}

// crashSequence returns the latest crashes during the work with the given ID between which it never
// succeeded. Otherwise a frequently evaluated rule would be blamed whenever a leader is killed.
// crashes must be sorted by time.
func crashSequence(crashes []Crash, id uint64) (sequence []*Crash) {
	for i := range crashes {
		e := &crashes[i]
		w := e.work(id)
		if w == nil {
			continue
		}
		if e.isCleared(id) {
			sequence = nil
			continue
		}
		if !w.First || len(sequence) > 0 &&
			e.when.Sub(sequence[len(sequence)-1].when) > quarantineDuration(len(sequence))+crashWindow {
			sequence = nil
		}
		sequence = append(sequence, e)
	}
	return sequence
}

// withUnannouncedWrite adds a node that is still down to a single crash during a write. The first
// write that crashes a node is never announced, so that node may have been running the same write.
func withUnannouncedWrite(sequence []*Crash, crashes []Crash, id uint64) []*Crash {
	if len(sequence) != 1 {
		return sequence
	}
	only := sequence[0]
	if w := only.work(id); !w.First || w.Kind != string(Write) {
		return sequence
	}
	for i := range crashes {
		if e := &crashes[i]; e.awaitsReport() && e.Node != only.Node && e.work(id) == nil && e.when.Sub(only.when).Abs() <= crashWindow {
			return append(sequence, e)
		}
	}
	return sequence
}

// powerCut returns the crashes of other nodes at the same moment as e, if no node survived that
// moment.
func powerCut(crashes []Crash, e *Crash) (others []*Crash) {
	if e.Witnessed {
		return nil
	}
	for i := range crashes {
		if o := &crashes[i]; o.Node != e.Node && o.when.Sub(e.when).Abs() <= powerCutWindow {
			others = append(others, o)
		}
	}
	return others
}

// quarantineDuration returns the length of the quarantine after the given number of crashes.
func quarantineDuration(crashes int) time.Duration {
	if crashes < 2 {
		return 0
	}
	return min(crashWindow<<min(crashes-2, 10), maxQuarantine)
}
