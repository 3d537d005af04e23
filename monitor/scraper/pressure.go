// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/scrape"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// largeAnswer is above what most targets answer.
	largeAnswer = 1 << 20
	// atOnce is how many answers are read at once that may be large, if that does not take others too long.
	atOnce = 3
	// crowded is the part of the memory that may be in use before answers are given up.
	crowded = 0.7
	// placeWait is how long that is.
	placeWait = time.Second
	// pressureEvery is how often that is looked at. An answer arrives at a few hundred MB a second.
	pressureEvery = 20 * time.Millisecond
)

var errCrowded = errors.New("the answer was given up: this node is short of memory, and this is one of the largest that it was reading")

// pressure keeps answers apart that may be large, and gives some up while there is too little memory for all of them. It lets those alone that were small
// last time.
type pressure struct {
	logger *slog.Logger
	gaveUp prometheus.Counter
	places chan struct{} // taken by attempts with a place

	mu      sync.Mutex // protects the following
	reading map[*attempt]context.CancelCauseFunc
	large   map[*scrape.Target]bool // those whose last answer was
}

// enter notes that a target is going to be asked. The context is that of the request.
func (p *pressure) enter(ctx context.Context, a *attempt) context.Context {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !a.last.IsZero() && a.failure == nil && !p.large[a.target] {
		return ctx
	}
	a.mayBeLarge = true
	ctx, cancel := context.WithCancelCause(ctx)
	p.reading[a] = cancel
	return ctx
}

// await waits for a place before an answer is read, but not for long: those who have one may be slow rather than large.
func (p *pressure) await(a *attempt) {
	if !a.mayBeLarge {
		return
	}
	select {
	case p.places <- struct{}{}:
		a.placed = true
	case <-time.After(placeWait):
	}
}

// read notes that an answer has been read.
func (p *pressure) read(a *attempt) {
	if a.mayBeLarge {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.reading, a) // the context ends with that of the scrape
	}
}

// sized notes how large an answer was, when it has been parsed.
func (p *pressure) sized(a *attempt, bytes int64) {
	if bytes <= largeAnswer {
		p.leave(a)
	}
	if a.mayBeLarge || bytes > largeAnswer {
		p.mu.Lock()
		defer p.mu.Unlock()
		if delete(p.large, a.target); bytes > largeAnswer {
			p.large[a.target] = true
		}
	}
}

// leave gives the place of a scrape to another one.
func (p *pressure) leave(a *attempt) {
	if a.placed {
		a.placed = false
		<-p.places
	}
}

// forget drops what is known of targets: some of them may be gone.
func (p *pressure) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	clear(p.large)
}

// run looks at the memory until ctx ends.
func (p *pressure) run(ctx context.Context) {
	var seen uint64
	for cluster.Sleep(ctx, pressureEvery); ctx.Err() == nil; cluster.Sleep(ctx, pressureEvery) {
		p.mu.Lock()
		if len(p.reading) > 0 {
			live, cycle := memory.Live()
			if cycle != seen && float64(live) > crowded*float64(memory.Limit()) {
				seen = cycle // what is given up is garbage at the next one
				p.giveUp()
			}
		}
		p.mu.Unlock()
	}
}

// giveUp ends half of the readings, those that have taken longest.
func (p *pressure) giveUp() {
	all := slices.SortedFunc(maps.Keys(p.reading), func(a, b *attempt) int { return a.began.Compare(b.began) })
	all = all[:(len(all)+1)/2]
	p.logger.Warn("Short of memory: some large answers of targets were not read to their end", "targets", len(all))
	for _, a := range all {
		p.reading[a](errCrowded)
		delete(p.reading, a)
		p.gaveUp.Inc()
	}
}
