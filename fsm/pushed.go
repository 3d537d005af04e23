// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"maps"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/seriestable"
	"github.com/deucaliondb/deucalion/storage"
)

// A series is pushed if a client has written its newest sample. The records of the targets cannot
// tell, because they omit series with exposed timestamps.
//
// No entry's effect depends on this fact, and digests omit it, so it needs no log format level.

const pushedPageIDs = 1024

// pushedPage has one bit for each of pushedPageIDs consecutive series IDs.
type pushedPage [pushedPageIDs / 64]uint64

// pushedSeries is the set of pushed series. The zero value is empty. Only the apply goroutine changes it.
type pushedSeries struct {
	used atomic.Bool // False if pages is empty.

	mu    sync.RWMutex
	pages map[uint64]*pushedPage // By ID divided by pushedPageIDs.
}

// HasPushedSeries reports whether NewestSample may report a series as pushed.
func (f *FSM) HasPushedSeries() bool { return f.local.pushed.used.Load() }

// NewestSample returns the newest timestamp of a series, or storage.NoTime if the series is unknown.
// pushed reports whether a client has written that sample.
func (f *FSM) NewestSample(ls labels.Labels) (t int64, pushed bool) {
	s := f.replicated.table.Load().ByLabels(ls)
	if s == nil {
		return storage.NoTime, false
	}
	f.local.pushed.mu.RLock()
	defer f.local.pushed.mu.RUnlock()
	return s.LastT().Load(), f.local.pushed.has(s.ID)
}

func (p *pushedSeries) has(id uint64) bool {
	page := p.pages[id/pushedPageIDs]
	return page != nil && page[id%pushedPageIDs/64]&(1<<(id%64)) != 0
}

// setLocked adds or removes a series.
func (p *pushedSeries) setLocked(id uint64, pushed bool) {
	page := p.pages[id/pushedPageIDs]
	if page == nil && !pushed {
		return
	}
	if page == nil {
		if p.pages == nil {
			p.pages = map[uint64]*pushedPage{}
		}
		page = &pushedPage{}
		p.pages[id/pushedPageIDs] = page
		p.used.Store(true)
	}
	if word, bit := &page[id%pushedPageIDs/64], uint64(1)<<(id%64); pushed {
		*word |= bit
	} else {
		*word &^= bit
	}
}

// ids returns the pushed series. It must be called from the apply goroutine.
func (p *pushedSeries) ids() idSet {
	var ids idSetBuilder
	for _, n := range slices.Sorted(maps.Keys(p.pages)) {
		for i, word := range p.pages[n] {
			for ; word != 0; word &= word - 1 {
				ids.Add(n*pushedPageIDs + uint64(64*i+bits.TrailingZeros64(word)))
			}
		}
	}
	return ids.Set()
}

// encode returns the set for a snapshot: an unused byte, and then the runs of IDs. It must
// be called from the apply goroutine.
func (p *pushedSeries) encode() []byte {
	if !p.used.Load() {
		return nil
	}
	return p.ids().Append([]byte{0})
}

// restore replaces the set with the result of encode.
func (p *pushedSeries) restore(encoded []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pages = nil
	if len(encoded) > 0 {
		ids, _ := decodeIDSet(encoded[1:]) // The snapshot has a checksum.
		for id := range ids.All() {
			p.setLocked(id, true)
		}
	}
	p.updateUsedLocked()
}

func (p *pushedSeries) updateUsedLocked() { p.used.Store(len(p.pages) > 0) }

// recordPushed updates the set after the samples of e were stored.
func (a *appendOp) recordPushed(e *entry.Append) {
	p, t := &a.f.local.pushed, a.f.replicated.table.Load()
	fromClient := !a.legacy.scrapesLackSlots && e.Claim.Owner == "" && e.Claim.Slot.Target == 0
	if !fromClient && len(p.pages) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var page *seriestable.Page
	record := func(id uint64, at int64) {
		if p.has(id) == fromClient {
			return
		}
		if !page.Has(id) {
			page = t.Page(id)
		}
		if page.LastT(id).Load() == at {
			p.setLocked(id, fromClient)
		}
	}
	for i := range e.Known.Floats {
		x := &e.Known.Floats[i]
		record(uint64(x.Ref), x.T)
	}
	histograms := entry.Samples{Histograms: e.Known.Histograms, FloatHistograms: e.Known.FloatHistograms}
	for ref, x := range histograms.All() {
		record(uint64(ref), x.T)
	}
	for ref, x := range e.Fresh.All() {
		if s := a.fresh[ref].s; s != nil {
			record(s.ID, x.T)
		}
	}
}

// prunePushed removes the series that have left the table.
func (f *FSM) prunePushed() {
	p, t := &f.local.pushed, f.replicated.table.Load()
	ids := p.ids()
	p.mu.Lock()
	defer p.mu.Unlock()
	var page *seriestable.Page
	for id := range ids.All() {
		if !page.Has(id) {
			page = t.Page(id)
		}
		if page == nil || page.Series(id) == nil {
			p.setLocked(id, false)
		}
	}
	maps.DeleteFunc(p.pages, func(_ uint64, page *pushedPage) bool { return *page == pushedPage{} })
	p.updateUsedLocked()
}
