// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"maps"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/internal/idset"
	"github.com/deucaliondb/deucalion/fsm/table"
	"github.com/deucaliondb/deucalion/internal/rules/pushgap"
	"github.com/deucaliondb/deucalion/storage"
)

// A series is pushed if a client has written its newest sample, and that sample is no stale marker.
// The records of the targets cannot tell, because they omit series with exposed timestamps.
//
// No entry's effect depends on this fact, and digests omit it, so it needs no log format level. A
// snapshot of an older release lacks it until each series gets its next sample.

const pushedPageIDs = 1024

// pushedPage has one bit for each of pushedPageIDs consecutive series IDs.
type pushedPage [pushedPageIDs / 64]uint64

// pushedSeries is the set of pushed series. The zero value is empty. Only the apply goroutine changes it.
type pushedSeries struct {
	used atomic.Bool // False if pages is empty and dropped is not set.

	mu    sync.RWMutex
	pages map[uint64]*pushedPage // By ID divided by pushedPageIDs.
	// dropped is set if series that rules wait for have left the table, because an outage has made them
	// idle. Those can be all series, so they are not listed.
	dropped bool
}

// HasPushedSeries reports whether NewestSample may report a series as pushed.
func (f *FSM) HasPushedSeries() bool { return f.pushed.used.Load() }

// NewestSample returns the newest timestamp of a series, or storage.NoTime if the series is unknown.
// pushed reports whether a client has written that sample, and has not ended the series with it. For
// an unknown series, it reports whether that may have been so before an outage made the series idle.
func (f *FSM) NewestSample(ls labels.Labels) (t int64, pushed bool) {
	t = storage.NoTime
	s := f.table.Load().ByLabels(ls)
	if s != nil {
		t = s.LastT().Load()
	}
	f.pushed.mu.RLock()
	defer f.pushed.mu.RUnlock()
	if t != storage.NoTime {
		return t, f.pushed.has(s.ID)
	}
	return t, f.pushed.dropped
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
func (p *pushedSeries) ids() idset.Set {
	var ids idset.Builder
	for _, n := range slices.Sorted(maps.Keys(p.pages)) {
		for i, word := range p.pages[n] {
			for ; word != 0; word &= word - 1 {
				ids.Add(n*pushedPageIDs + uint64(64*i+bits.TrailingZeros64(word)))
			}
		}
	}
	return ids.Set()
}

// droppedFlag is the bit for pushedSeries.dropped in the first byte of the encoding.
const droppedFlag = 1

// encode returns the set for a snapshot: a byte of flags, and then the runs of IDs. It must be called
// from the apply goroutine.
func (p *pushedSeries) encode() []byte {
	if !p.used.Load() {
		return nil
	}
	var flags byte
	if p.dropped {
		flags = droppedFlag
	}
	return p.ids().Append([]byte{flags})
}

// restore replaces the set with the result of encode.
func (p *pushedSeries) restore(encoded []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pages, p.dropped = nil, false
	if len(encoded) > 0 {
		p.dropped = encoded[0]&droppedFlag != 0
		ids, _ := idset.Decode(encoded[1:]) // The snapshot has a checksum.
		for id := range ids.All() {
			p.setLocked(id, true)
		}
	}
	p.updateUsedLocked()
}

func (p *pushedSeries) updateUsedLocked() { p.used.Store(len(p.pages) > 0 || p.dropped) }

// recordPushed updates the set after the samples of e were stored.
func (a *appendOp) recordPushed(e *entry.Append) {
	p, t := &a.f.pushed, a.f.table.Load()
	scrapesHaveSlots := a.f.settings.Load().MinVersion >= entry.LevelSlots
	fromClient := scrapesHaveSlots && e.Claim.Owner == "" && e.Claim.Slot.Target == 0
	if !fromClient && len(p.pages) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var page *table.Page
	record := func(id uint64, at int64, stale bool) {
		pushed := fromClient && !stale
		if p.has(id) == pushed {
			return
		}
		if !page.Has(id) {
			page = t.Page(id)
		}
		if page.LastT(id).Load() == at {
			p.setLocked(id, pushed)
		}
	}
	for i := range e.Known.Floats {
		x := &e.Known.Floats[i]
		record(uint64(x.Ref), x.T, value.IsStaleNaN(x.V))
	}
	histograms := entry.Samples{Histograms: e.Known.Histograms, FloatHistograms: e.Known.FloatHistograms}
	for ref, x := range histograms.All() {
		record(uint64(ref), x.T, x.IsStale())
	}
	for ref, x := range e.Fresh.All() {
		if s := a.fresh[ref].s; s != nil {
			record(s.ID, x.T, x.IsStale())
		}
	}
}

// dropIdle is table.Table.Drop for idle series. After an outage of more than an hour, those include
// all pushed series and the results of held rules, so it sets dropped until the gap has closed.
func (f *FSM) dropIdle(isIdle func(ls labels.Labels, lastT int64) bool) int {
	p, t := &f.pushed, f.table.Load()
	if !p.used.Load() {
		return t.Drop(isIdle)
	}
	gap, open := pushgap.At(f, time.UnixMilli(f.maxT.Load()), false)
	dropped := open && (p.dropped || f.hasIdleAwaited(gap, isIdle))
	p.mu.Lock() // Before the drop, so that a concurrent NewestSample misses no series.
	p.dropped = dropped
	p.updateUsedLocked()
	p.mu.Unlock()
	return t.Drop(isIdle)
}

// hasIdleAwaited reports whether a pushed series or a rule's result is idle, although it has a sample
// shortly before a gap.
func (f *FSM) hasIdleAwaited(gap pushgap.Gap, isIdle func(ls labels.Labels, lastT int64) bool) bool {
	horizon := gap.Horizon().UnixMilli()
	for s := range f.table.Load().Newest(0) {
		lastT := s.LastT().Load()
		awaited := lastT > horizon && (f.pushed.has(s.ID) || s.Owner() != nil)
		if awaited && isIdle(s.Labels, lastT) {
			return true
		}
	}
	return false
}

// prunePushed removes the series that have left the table.
func (f *FSM) prunePushed() {
	p, t := &f.pushed, f.table.Load()
	ids := p.ids()
	p.mu.Lock()
	defer p.mu.Unlock()
	var page *table.Page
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
