// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"maps"
	"slices"
	"sort"
	"time"

	"github.com/deucaliondb/deucalion/fsm"
)

// A node scrapes a new job as soon as it has loaded it, which may be before the leader has started the
// endpoint from the same file. So a new endpoint starts where the first voter has loaded it, and thus
// at the beginning of the log in a new cluster.

const (
	// maxHeadStart is how long a rollout may take. An endpoint that only one node has had for days must
	// not get the whole log.
	maxHeadStart = 5 * time.Minute
	// maxHeadStartEntries leaves time to record the position, before the state machine forgets which
	// samples of those entries it has rejected.
	maxHeadStartEntries = fsm.MinOutcomes / 2
)

// firstPosition returns the index after which e starts if it has no recorded position.
func (s *Shipper) firstPosition(e *endpoint, active []*endpoint) uint64 {
	applied, _ := s.opts.FSM.Applied()
	if s.hasUnusedPosition(active) {
		return applied // The endpoint may only have been renamed, and have the earlier samples.
	}
	since := s.firstLoadedAt(e)
	oldest := max(s.logStart()-1, applied-min(applied, maxHeadStartEntries))
	candidates := int(applied - min(applied, oldest))
	earlier := sort.Search(candidates, func(n int) bool {
		appendedAt, _ := s.opts.Cluster.Log.AppendedAt(oldest + 1 + uint64(n))
		return appendedAt.After(since)
	})
	return applied - uint64(candidates-earlier)
}

// firstLoadedAt returns when the first voter has loaded e, but at most maxHeadStart ago.
func (s *Shipper) firstLoadedAt(e *endpoint) time.Time {
	first := e.loadedAt
	for _, other := range slices.Concat(s.otherVoters()...) {
		if other.ID == e.id && !other.LoadedAt.IsZero() && other.LoadedAt.Before(first) {
			first = other.LoadedAt
		}
	}
	limit := time.Now().Add(-maxHeadStart)
	if first.Before(limit) {
		return limit
	}
	return first
}

// hasUnusedPosition reports whether a recorded position belongs to none of the active endpoints.
func (s *Shipper) hasUnusedPosition(active []*endpoint) bool {
	unused := s.opts.FSM.SendPositions()
	maps.DeleteFunc(unused, func(key string, _ uint64) bool {
		return slices.ContainsFunc(active, func(e *endpoint) bool { return e.key == key })
	})
	return len(unused) > 0
}
