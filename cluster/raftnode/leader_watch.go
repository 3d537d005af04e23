// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

// leaderWatch observes leader changes. It lets callers abandon a request to a former leader, and it
// records the election history for the cluster status.
type leaderWatch struct {
	raft      *Raft
	life      *Lifecycle
	peers     *peers.Table
	changes   prometheus.Counter
	elections peers.Elections

	mu     sync.Mutex // Protects the fields below.
	ctx    context.Context
	cancel context.CancelFunc
}

// run follows Raft's leader observations until ctx is done.
func (w *leaderWatch) run(ctx context.Context) {
	// A non-blocking observer drops observations while its channel is full. A buffer of one is
	// enough, because an observation only triggers a check of the current state.
	observations := make(chan raft.Observation, 1)
	observer := raft.NewObserver(observations, false, func(o *raft.Observation) bool {
		_, newLeader := o.Data.(raft.LeaderObservation)
		_, newState := o.Data.(raft.RaftState)
		if newLeader || newState {
			w.peers.NotifyChanged() // Publishes the change without waiting for the next periodic check.
		}
		return newLeader
	})
	w.raft.Get().RegisterObserver(observer)
	defer w.raft.Get().DeregisterObserver(observer)
	var leaderTerm uint64 // The term of the latest known leader.
	var wasLeader bool
	for {
		term, leader := w.raft.TermAndLeader()
		at := time.Now()
		if leader == "" && !wasLeader { // The loss is noticed late, above all by a node that was frozen.
			at = w.raft.Get().LastContact()
		}
		w.elections.Record(at, term, leader)
		_, wasLeader = w.raft.LeadingTerm()
		if leader != "" && term != leaderTerm {
			if leaderTerm != 0 { // The first leader may only be new to this process.
				w.changes.Inc()
			}
			leaderTerm = term
		}
		select {
		case <-ctx.Done():
			return
		case <-observations:
		}
		w.renewContext()
	}
}

func (w *leaderWatch) leaderContext() context.Context {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ctx
}

// renewContext cancels the current leader context, if any, and creates the next one.
func (w *leaderWatch) renewContext() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cancel != nil {
		w.cancel()
	}
	w.ctx, w.cancel = context.WithCancel(w.life.serving)
}
