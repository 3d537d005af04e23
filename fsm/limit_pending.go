// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/fsm/internal/fairshare"
)

// reservation holds the room for the new series of one batch until they are in the series table.
type reservation struct {
	size    seriesSize
	charges []fairshare.Charge // Only for the series that were admitted close to the limit.
	index   uint64             // Log index of the batch, or 0 if it was not committed.
}

// pendingSeries counts the new series of batches that are not in this node's series table yet.
// Without it, many concurrent batches could exceed the limit together.
type pendingSeries struct {
	series, labelBytes atomic.Int64
	hasReleases        atomic.Bool // Whether releases is non-empty.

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
	p.hasReleases.Store(true)
}

// releaseApplied releases the reservations of all entries up to the applied index, and returns
// those that have charges.
func (p *pendingSeries) releaseApplied(applied uint64) (charged []*reservation) {
	if !p.hasReleases.Load() {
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
		if len(r.charges) > 0 {
			charged = append(charged, r)
		}
		return true
	})
	p.hasReleases.Store(len(p.releases) > 0)
	return charged
}
