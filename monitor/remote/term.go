// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	// recordInterval is how often positions that have advanced are recorded. Each time costs a log
	// entry, which is proposed at a whole second, when the nodes are awake anyway.
	recordInterval = 2 * time.Second
	recordTimeout  = 5 * time.Second
	// replaceGrace is how long a queue whose section has changed may flush. Its successor sends the
	// rest.
	replaceGrace = 5 * time.Second
	// recordReserve is the part of Stop's deadline that is reserved for recording the final
	// positions.
	recordReserve = time.Second
	// orphanRetention is how long a position is kept after its endpoint has disappeared from the
	// configurations of the leader and of a majority of the voters. The delay allows for a rollback.
	orphanRetention = 10 * time.Minute
)

// shipTerm is the state of a Shipper during one leadership term.
type shipTerm struct {
	*Shipper
	feeds   map[string]*feed     // By endpoint key.
	waiting map[string]time.Time // Since when each endpoint has waited for a successor, by key.
	orphans map[string]time.Time // When each position without an endpoint was first noticed.
}

// lead runs the feeds and records their positions until ctx is done or Stop is called.
func (s *Shipper) lead(ctx context.Context, _ uint64) {
	s.mu.Lock()
	if s.stopped != nil {
		s.mu.Unlock()
		return
	}
	s.sending.Add(1)
	s.mu.Unlock()
	defer s.sending.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)()
	t := &shipTerm{Shipper: s, feeds: map[string]*feed{}, waiting: map[string]time.Time{}, orphans: map[string]time.Time{}}
	defer t.stop()
	for {
		hasEndpoints, changed := s.hasEndpoints()
		agreementChanged := s.agreement.Changed()
		t.reconcile(ctx, s.activeEndpoints())
		t.recordPositions(ctx)
		interval := recordInterval
		if !hasEndpoints && len(t.feeds) == 0 && len(s.opts.FSM.SendPositions()) == 0 {
			interval = orphanRetention // A follower may still record a position that has to expire.
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-agreementChanged:
		case <-timeutil.Next(interval):
		}
	}
}

// reconcile starts and stops feeds so that there is exactly one for each endpoint.
func (t *shipTerm) reconcile(ctx context.Context, endpoints []*endpoint) {
	keys := map[string]bool{}
	for _, r := range endpoints {
		keys[r.key] = true
		old := t.feeds[r.key]
		if old != nil && old.end.Load() == nil && old.endpoint.sameQueue(r) {
			old.endpoint.client.Store(r.client.Load())
			continue
		}
		// A running feed continues until the handover, even if its settings have been outvoted.
		sameSettings := old != nil && old.endpoint.id == r.id && old.endpoint.relabeling == r.relabeling
		if !sameSettings && t.awaitsSuccessor(r) {
			continue
		}
		f := &feed{shipper: t.Shipper, log: t.opts.Cluster.Log, endpoint: r}
		index, known := t.resumeIndex(r)
		if !known {
			index = t.firstPosition(r, endpoints)
		}
		if old != nil {
			t.retire(old)
		}
		t.opts.Logger.Info("Starting remote write", "remote_name", r.name, "from", index+1)
		f.start(context.WithoutCancel(ctx), index, old)
		t.feeds[r.key] = f
	}
	for key, f := range t.feeds {
		if !keys[key] && t.drained(f) {
			t.retire(f)
			delete(t.feeds, key)
		}
	}
	maps.DeleteFunc(t.waiting, func(key string, _ time.Time) bool { return !keys[key] })
}

// drained reports whether the feed of a removed endpoint has sent the entries from before the
// removal, or has tried to for the flush deadline. The first call marks the removal.
func (t *shipTerm) drained(f *feed) bool {
	if f.end.Load() == nil {
		applied, _ := t.opts.FSM.Applied()
		f.end.Store(&feedEnd{applied, time.Now().Add(t.opts.FlushDeadline)})
	}
	end, delivered := f.end.Load(), f.delivered.Load().index
	if delivered < end.index && time.Now().After(end.deadline) {
		t.opts.Logger.Warn("Stopping remote write to a removed endpoint that has not received all samples",
			"remote_name", f.endpoint.name, "from", delivered+1, "to", end.index)
		return true
	}
	return delivered >= end.index
}

// retire stops a feed and lets it flush in the background.
func (t *shipTerm) retire(f *feed) {
	flush, cancel := context.WithCancel(context.Background())
	time.AfterFunc(replaceGrace, cancel)
	f.stop(flush)
	t.metrics.position.DeleteLabelValues(f.endpoint.name)
	t.metrics.behind.DeleteLabelValues(f.endpoint.name)
	t.metrics.delay.DeleteLabelValues(f.endpoint.name)
	t.metrics.failing.DeleteLabelValues(f.endpoint.name)
}

// stop stops all feeds. If leadership was lost, it does not flush them, because the next leader
// resends everything after the recorded positions anyway. If Shipper.Stop was called, it waits
// until the feeds have flushed or run out of time, and then records their positions.
func (t *shipTerm) stop() {
	t.mu.Lock()
	stop := t.stopped
	t.mu.Unlock()
	flushFor := time.Duration(0)
	if stop != nil {
		flushFor = t.opts.FlushDeadline
		if end, ok := stop.Deadline(); ok {
			flushFor = min(flushFor, time.Until(end)-recordReserve)
		}
	}
	flush, cancel := context.WithTimeout(cmp.Or(stop, context.Background()), flushFor)
	defer cancel()
	for _, f := range t.feeds {
		f.stop(flush)
	}
	for _, f := range t.feeds {
		select {
		case <-f.done:
		case <-flush.Done():
		}
	}
	if stop != nil {
		t.recordPositions(stop)
	}
	t.metrics.position.Reset()
	t.metrics.behind.Reset()
	t.metrics.delay.Reset()
	t.metrics.failing.Reset()
}

// expiredPositions returns the keys of the positions that have been unused for orphanRetention.
// That takes fresh reports of a majority, because the leader's configuration may be the one that is
// wrong, and the agreed one may be about to change.
func (t *shipTerm) expiredPositions(known map[string]uint64) (keys []string) {
	maps.DeleteFunc(t.orphans, func(key string, _ time.Time) bool {
		_, exists := known[key]
		return !exists
	})
	votes, outvoted := t.freshVotes(), t.lacksAgreedEndpoint()
	for key := range known {
		hash := shortHash(key)
		unused := votes.Holds(func(infos []protocol.RemoteWriteEndpoint) bool {
			return !slices.ContainsFunc(infos, func(e protocol.RemoteWriteEndpoint) bool { return e.Position == hash })
		})
		if t.feeds[key] != nil || !unused || outvoted {
			delete(t.orphans, key)
		} else if since, ok := t.orphans[key]; !ok {
			t.orphans[key] = time.Now()
		} else if time.Since(since) >= orphanRetention {
			keys = append(keys, key)
		}
	}
	return keys
}

// recordPositions writes the positions that have advanced to the Raft log. A position counts as
// advanced only if it has passed an entry with samples. Otherwise each recorded position would
// cause another.
func (t *shipTerm) recordPositions(ctx context.Context) {
	known := t.opts.FSM.SendPositions()
	applied, _ := t.opts.FSM.Applied()
	out := entry.Shipped{Positions: map[string]uint64{}}
	for key, f := range t.feeds {
		at := f.delivered.Load()
		old, ok := known[key]
		if !ok || at.lastAppend > old {
			out.Positions[key] = at.index
		}
		t.metrics.position.WithLabelValues(f.endpoint.name).Set(float64(at.index))
		t.metrics.behind.WithLabelValues(f.endpoint.name).Set(float64(applied - min(applied, at.index)))
		t.metrics.delay.WithLabelValues(f.endpoint.name).Set(f.delay().Seconds())
		failing := 0.0
		if f.sender.failing.Load() {
			failing = 1
		}
		t.metrics.failing.WithLabelValues(f.endpoint.name).Set(failing)
	}
	out.Forget = t.expiredPositions(known)
	t.proposePositions(ctx, out)
}

// proposePositions commits out unless it is empty. The caller retries after a failure.
func (s *Shipper) proposePositions(ctx context.Context, out entry.Shipped) {
	if len(out.Positions)+len(out.Forget) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	_, err := s.opts.Cluster.Propose(ctx, entry.EncodeShipped(out))
	switch {
	case err == nil, errors.Is(err, cluster.ErrStopped), errors.Is(err, context.Canceled):
	default:
		s.metrics.failures.WithLabelValues("position").Inc()
		s.opts.Logger.Warn("Cannot record remote-write positions in the Raft log, will retry", "err", err)
	}
}
