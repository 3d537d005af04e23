// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// paceWindow is the intended time between collections: the heap may grow by as much as was
	// allocated during the last paceWindow.
	paceWindow = 15 * time.Second
	// paceHold is how long the headroom outlasts the load that needed it, so that dashboards find it
	// again when they refresh.
	paceHold = time.Minute
	// Less headroom than this would save too little memory to pay for the collections.
	minGCPercent     = 20
	minHeadroomBytes = 16 << 20
	// gcPercentStep keeps changes of GOGC rare, because each one stops the world.
	gcPercentStep = 5
	// slowCollection is the cost from which a collection stalls a node, as with a large heap and a low
	// CPU quota. The time between collections is then slowCollectionGap times their cost.
	slowCollection    = 2 * time.Second
	slowCollectionGap = 10
	// Headroom beyond ampleBytes, and beyond ampleDivisor's part of the live heap, is only for loads
	// that would fill it within busyWindow. The garbage of a failover or a restart would otherwise
	// set the peak memory of a large node, just when its live heap is largest too.
	ampleBytes   = 256 << 20
	ampleDivisor = 3
	busyWindow   = paceWindow / 3
	// backgroundDiscount divides the allocations during background work.
	backgroundDiscount = 32
)

// backgroundWork counts calls of BeginBackgroundWork. Like the heap, it belongs to the process.
var backgroundWork struct{ begun, ended atomic.Uint64 }

// BeginBackgroundWork announces work for which nobody waits, such as writing a block. Until end is
// called, a Pacer prefers more collections to a larger heap, because such work would otherwise set
// the peak memory of a quiet node. The headroom that other load has already needed is kept.
func BeginBackgroundWork() (end func()) {
	backgroundWork.begun.Add(1)
	return func() { backgroundWork.ended.Add(1) }
}

// loads counts the calls of BeginLoad that have not ended.
var loads atomic.Int64

// BeginLoad announces work that fills the heap and leaves little garbage, such as loading a snapshot.
// Meanwhile an adaptive Pacer collects only at the memory limit, because each collection would mark the
// whole heap and free nothing. It then treats the heap as live, and resumes once that has used up its
// headroom.
func BeginLoad() (end func()) {
	loads.Add(1)
	return func() { loads.Add(-1) }
}

// Pacer sets GOGC. Most of a node's heap is long-lived series, so a fixed GOGC lets a node that
// allocates little hold minutes of garbage. An adaptive Pacer lowers GOGC on such a node, and raises
// it as soon as collections become frequent. The zero value is ready to use. Safe for concurrent use.
type Pacer struct {
	mu       sync.Mutex // Protects the fields below.
	adaptive bool
	pace     pace
	paused   bool   // Whether GOGC is off. See BeginLoad.
	resumeAt uint64 // The allocated bytes at which a pause ends, or 0 during the load.
	ended    uint64 // backgroundWork.ended at the last adaptation.
}

// Set sets GOGC to percent. If adaptive is true, percent is only the upper bound.
func (p *Pacer) Set(percent int, adaptive bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !adaptive || !p.adaptive || percent != p.pace.maxPercent {
		p.adaptive, p.pace = adaptive, pace{percent: percent, maxPercent: percent, headroom: ampleBytes, neededAt: time.Now()}
		p.paused = false
		debug.SetGCPercent(percent)
	}
}

// Run adapts GOGC until ctx is canceled.
func (p *Pacer) Run(ctx context.Context) {
	collected := make(chan struct{}, 1)
	collected <- struct{}{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-timeutil.Next(paceWindow / 5):
		case <-collected: // A burst can cause many collections between two ticks.
			runtime.AddCleanup(new(*byte), func(c chan struct{}) { c <- struct{}{} }, collected)
		}
		if burstEnded := p.adapt(time.Now()); burstEnded {
			// The runtime would keep free pages of a tenth of the heap's size indefinitely.
			debug.FreeOSMemory()
		}
	}
}

// adapt updates GOGC, and returns the result of pace.observe.
func (p *Pacer) adapt(now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.adaptive {
		return false
	}
	s := [...]metrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/gc/cycles/total:gc-cycles"},
		{Name: "/cpu/classes/gc/mark/assist:cpu-seconds"},
		{Name: "/cpu/classes/gc/mark/dedicated:cpu-seconds"},
		{Name: "/memory/classes/heap/objects:bytes"},
	}
	metrics.Read(s[:])
	p.pace.observeCollections(s[2].Value.Uint64(), s[3].Value.Float64()+s[4].Value.Float64())
	before := p.pace.percent
	p.pace.background, p.ended = backgroundWork.begun.Load() > p.ended, backgroundWork.ended.Load()
	burstEnded := p.pace.observe(now, s[0].Value.Uint64(), s[1].Value.Uint64())
	wasPaused := p.paused
	p.updatePause(s[5].Value.Uint64(), s[1].Value.Uint64())
	switch {
	case p.paused && !wasPaused:
		debug.SetGCPercent(-1)
	case !p.paused && (wasPaused || p.pace.percent != before):
		debug.SetGCPercent(p.pace.percent)
	}
	return burstEnded
}

// updatePause sets p.paused, given the size of the heap and the bytes allocated since the process started.
func (p *Pacer) updatePause(heap, allocated uint64) {
	switch {
	case loads.Load() > 0:
		p.paused, p.resumeAt = true, 0
	case p.paused && p.resumeAt == 0:
		p.resumeAt = allocated + min(heap/100*uint64(p.pace.maxPercent), ampleHeadroom(heap))
	case allocated >= p.resumeAt:
		p.paused = false
	}
}

// pace derives GOGC from the recent allocations.
type pace struct {
	percent, maxPercent int
	headroom            uint64            // The bytes from which percent is derived.
	neededAt            time.Time         // When the load last needed that headroom.
	recent              []allocationTotal // Oldest first. Covers paceWindow.
	background          bool              // Background work has run since the last observation.
	discounted          uint64            // Allocations that recent leaves out.

	collections uint64
	markSeconds float64       // Of all collections. It includes the time for which a CPU quota paused them.
	cost        time.Duration // The part of markSeconds for the latest collection.
}

// observeCollections updates p.cost, given the totals since the process started.
func (p *pace) observeCollections(collections uint64, markSeconds float64) {
	if collections > p.collections {
		each := (markSeconds - p.markSeconds) / float64(collections-p.collections)
		p.collections, p.markSeconds, p.cost = collections, markSeconds, time.Duration(each*float64(time.Second))
	}
}

type allocationTotal struct {
	at    time.Time
	bytes uint64
}

// observe updates p.percent, given the live heap and the bytes allocated since the process started.
// It reports whether the headroom has fallen by a third or more.
func (p *pace) observe(now time.Time, live, allocated uint64) (burstEnded bool) {
	isSlow := p.cost >= slowCollection
	if n := len(p.recent); p.background && !isSlow && n > 0 {
		fresh := allocated - p.discounted - p.recent[n-1].bytes
		p.discounted += fresh - fresh/backgroundDiscount
		p.neededAt = now
	}
	allocated -= p.discounted
	p.recent = append(p.recent, allocationTotal{now, allocated})
	for len(p.recent) > 1 && now.Sub(p.recent[1].at) >= paceWindow {
		p.recent = p.recent[1:]
	}
	needed, held := p.neededHeadroom(live, allocated-p.recent[0].bytes), p.percentFor(p.headroom, live)
	if p.percentFor(needed, live) >= held || now.Sub(p.neededAt) >= paceHold {
		p.headroom, p.neededAt = needed, now
	}
	p.percent = p.percentFor(p.headroom, live)
	return p.percent <= held*2/3
}

// neededHeadroom returns the bytes by which the heap should grow between collections, given the bytes
// allocated during the last paceWindow.
func (p *pace) neededHeadroom(live, allocated uint64) uint64 {
	preferred := max(allocated, minHeadroomBytes)
	if p.cost >= slowCollection {
		preferred = uint64(float64(preferred) * slowCollectionGap * p.cost.Seconds() / paceWindow.Seconds())
	}
	busy := allocated / uint64(paceWindow/busyWindow)
	return max(min(preferred, ampleHeadroom(live)), busy)
}

func ampleHeadroom(live uint64) uint64 { return max(ampleBytes, live/ampleDivisor) }

// percentFor returns the GOGC that gives a live heap about that much headroom.
func (p *pace) percentFor(headroom, live uint64) int {
	percent := max(100*headroom/max(live, 1)/gcPercentStep*gcPercentStep, minGCPercent)
	return int(min(percent, uint64(p.maxPercent)))
}
