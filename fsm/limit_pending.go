// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/fsm/fairshare"
)

// reservation counts the new series of one batch against the limit until they are in the series
// table.
type reservation struct {
	size  seriesSize
	costs []fairshare.Cost // Only for the series that were admitted close to the limit.
	index uint64           // Log index of the series, or 0 if it was not committed.
}

// cut moves the oldest series of r, which have the given size, to a new reservation.
func (r *reservation) cut(size seriesSize) *reservation {
	r.size = r.size.plus(seriesSize{-size.series, -size.labelBytes})
	n := max(0, len(r.costs)-int(r.size.series)) // The costs belong to the newest series.
	part := &reservation{size: size, costs: r.costs[:n:n]}
	r.costs = r.costs[n:]
	return part
}

// pendingSeries counts the new series of batches that are not in this node's series table yet.
// Without it, many concurrent batches could exceed the limit together.
type pendingSeries struct {
	series, labelBytes atomic.Int64
	firstRelease       atomic.Uint64 // One more than the lowest index in releases, or 0 if it is empty.

	mu       sync.Mutex // Protects releases.
	releases []*reservation
}

func (p *pendingSeries) size() seriesSize { return seriesSize{p.series.Load(), p.labelBytes.Load()} }

func (p *pendingSeries) add(r *reservation, s seriesSize) {
	r.size = r.size.plus(s)
	p.series.Add(s.series)
	p.labelBytes.Add(s.labelBytes)
}

// releaseAt schedules r to be released when this node applies the entry at index, which may be long
// after the entry is committed.
func (p *pendingSeries) releaseAt(r *reservation, index uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.index = index
	p.releases = append(p.releases, r)
	p.schedule(r)
}

// schedule makes releaseApplied look at r once its entry is applied. p.mu must be held.
func (p *pendingSeries) schedule(r *reservation) {
	if first := p.firstRelease.Load(); first == 0 || r.index+1 < first {
		p.firstRelease.Store(r.index + 1)
	}
}

// releaseApplied releases the reservations of all entries up to the applied index, and returns
// those that have costs.
func (p *pendingSeries) releaseApplied(applied uint64) (withCosts []*reservation) {
	if first := p.firstRelease.Load(); first == 0 || first > applied+1 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.releases = slices.DeleteFunc(p.releases, func(r *reservation) bool {
		if r.index > applied {
			return false
		}
		p.series.Add(-r.size.series)
		p.labelBytes.Add(-r.size.labelBytes)
		if len(r.costs) > 0 {
			withCosts = append(withCosts, r)
		}
		return true
	})
	p.firstRelease.Store(0)
	for _, r := range p.releases {
		p.schedule(r)
	}
	return withCosts
}
