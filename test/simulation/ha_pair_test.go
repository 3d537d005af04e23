// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	pairInterval = int64(2000) // scrape interval of a replica, in milliseconds
	pairBatch    = 50
	pairRestart  = time.Minute // longest downtime of a replica
	// pairBacklog is the delay from which a sample is part of a backlog. Without an out-of-order
	// window, a backlog can arrive too late to fill the gap that the other replica's restart left.
	pairBacklog = 4 * pairInterval
	// pairFailover is the failover timeout of the HA election at this interval.
	pairFailover = 3*pairInterval/2 + 10_000
)

// haPair simulates an HA pair of Prometheus servers that write the same series. Each replica
// crashes occasionally and loses its unsent samples.
type haPair struct {
	w        *world
	settling atomic.Bool // whether the replicas have stopped crashing
	mu       sync.Mutex  // protects the following fields
	accepted []int64     // timestamps of the samples that were acknowledged and not rejected
	timely   []int64     // those of accepted that were not part of a backlog
	sent     map[pairSample]bool
	crashes  []pairCrash
}

// pairCrash is the time from the first sample that a replica has lost until its next scrape.
type pairCrash struct {
	replica  string
	from, to int64
}

// pairSample is a sample that a replica has tried to send.
type pairSample struct {
	replica string
	t       int64
}

var pairReplicas = []string{"a", "b"}

func newHAPair(w *world) *haPair { return &haPair{w: w, sent: map[pairSample]bool{}} }

func pairLabels() labels.Labels { return labels.FromStrings("__name__", "pair") }

// replica runs one replica until ctx is canceled.
func (p *haPair) replica(ctx context.Context, name string, rng *rand.Rand) {
	next := time.Now().UnixMilli() + rng.Int64N(pairInterval)
	var queue []int64
	for ctx.Err() == nil {
		for ; next <= time.Now().UnixMilli(); next += pairInterval {
			queue = append(queue, next)
		}
		if n := min(len(queue), pairBatch); n > 0 && p.send(name, queue[:n], rng) {
			queue = queue[n:]
		}
		if rng.IntN(300) == 0 && !p.settling.Load() {
			lostFrom := next - int64(len(queue))*pairInterval
			pause(ctx, upTo(rng, pairRestart))
			queue, next = nil, time.Now().UnixMilli()+rng.Int64N(pairInterval)
			p.mu.Lock()
			p.crashes = append(p.crashes, pairCrash{name, lostFrom, next})
			p.mu.Unlock()
		}
		pause(ctx, time.Second)
	}
}

// settle waits until both replicas are running and the last takeover is over. Until then, the newest
// samples may rightly be held instead of stored.
func (p *haPair) settle() {
	p.settling.Store(true)
	time.Sleep(pairRestart + 30*time.Second)
}

func (p *haPair) send(name string, times []int64, rng *rand.Rand) bool {
	p.mu.Lock()
	for _, t := range times {
		p.sent[pairSample{name, t}] = true
	}
	p.mu.Unlock()
	err := p.w.machines[rng.IntN(len(p.w.machines))].use(func(on *process) error {
		ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
		defer cancel()
		b := on.fsm.NewBatch()
		defer b.Release()
		b.SetReplica(name)
		b.Series(pairLabels())
		for _, t := range times {
			b.Add(storage.Sample{T: t, V: float64(t)})
		}
		out, err := b.Commit(ctx, on.cluster.Requests)
		if err != nil {
			return err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, t := range times {
			if !slices.ContainsFunc(out.RefusedSamples, func(r fsm.RejectedSample) bool { return r.T == t }) {
				p.accepted = append(p.accepted, t)
				if time.Now().UnixMilli()-t < pairBacklog {
					p.timely = append(p.timely, t)
				}
			}
		}
		return nil
	})
	return err == nil
}

// check verifies that the samples of the replicas were deduplicated, and that no gap is left where
// an acknowledged sample could have filled it. Each crash excuses one gap, within the time that the
// replica has lost, if the other replica had a backlog.
func (p *haPair) check(row []sample) {
	crashes := slices.Clone(p.crashes)
	for i := 1; i < len(row); i++ {
		a, b := row[i-1].t, row[i].t
		// A replica that restarts quickly can scrape twice in a row, and its samples are not thinned.
		sentBoth := func(name string) bool { return p.sent[pairSample{name, a}] && p.sent[pairSample{name, b}] }
		if 2*(b-a) < pairInterval && !slices.ContainsFunc(pairReplicas, sentBoth) {
			p.w.Errorf("duplicate samples of the HA pair at %d and %d", a, b)
		}
		fills := func(t int64) bool { return 2*(t-a) >= pairInterval && 2*(b-t) >= pairInterval }
		if 2*(b-a) <= 3*pairInterval+10 || !slices.ContainsFunc(p.accepted, fills) {
			continue
		}
		crash := slices.IndexFunc(crashes, func(c pairCrash) bool { return a >= c.from-2*pairInterval && b <= c.to+pairInterval })
		mustFill := func(t int64) bool { return fills(t) && (t < b-pairFailover || !p.endsCrashLoop(a, b)) }
		if crash < 0 || slices.ContainsFunc(p.timely, mustFill) {
			p.w.Errorf("gap in the samples of the HA pair from %d to %d; crashes: %v", a, b, p.crashes)
		} else {
			crashes = slices.Delete(crashes, crash, crash+1)
		}
	}
	if len(row) == 0 || row[len(row)-1].t < slices.Max(p.accepted)-3*pairInterval/2 {
		p.w.Errorf("the %d stored samples of the HA pair lack the last of the %d that it sent", len(row), len(p.accepted))
	}
}

// endsCrashLoop reports whether a replica has returned after a and by b, from two crashes with only
// one scrape between them. The election takes such downtimes for the interval, and sees no gap. That
// is a documented limit, which TestElection in package fsm pins.
func (p *haPair) endsCrashLoop(a, b int64) bool {
	return slices.ContainsFunc(p.crashes, func(second pairCrash) bool {
		precedes := func(first pairCrash) bool {
			return first.replica == second.replica && first.to+pairInterval == second.from
		}
		return a < second.to && second.to <= b && slices.ContainsFunc(p.crashes, precedes)
	})
}
