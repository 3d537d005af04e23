// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster"
)

// recoveryTimeout limits how long a new leader delays rule evaluation to wait for the recovery.
const recoveryTimeout = 30 * time.Second

// RulerView is the ruler's view of the cluster and of the replicated state. In island mode, the
// node appears to be the leader, and its changes to the state stay local.
type RulerView struct {
	island *Island
	await  func(term context.Context)
}

// RulerView returns the view for a ruler, which must be created before Start. A leader does not
// evaluate rules until await has returned.
func (i *Island) RulerView(await func(term context.Context)) RulerView { return RulerView{i, await} }

// WhileLeading runs fn while this node is the leader or in island mode. After an outage, the leader
// first waits for the recovery. Otherwise the islands' alerts would start over, and rules would see
// a gap in the data.
func (r RulerView) WhileLeading(fn func(context.Context)) {
	i := r.island
	i.opts.Cluster.WhileLeading(func(term context.Context) {
		for start := time.Now(); !i.Recovered(term) && time.Since(start) < recoveryTimeout && term.Err() == nil; {
			cluster.Sleep(term, 20*time.Millisecond)
		}
		r.await(term)
		if term.Err() == nil {
			fn(term)
		}
	})
	r.island.tasks = append(r.island.tasks, fn)
}

// ConfirmLeader returns nil if this node is in island mode, or if a quorum confirms after the start
// of the call that it is the leader.
func (r RulerView) ConfirmLeader(ctx context.Context) error {
	if r.island.active.Load() != nil {
		return nil
	}
	return r.island.opts.Cluster.ConfirmLeader(ctx)
}

// Value returns the value of key, or nil if it does not exist. In island mode it includes local
// changes.
func (r RulerView) Value(key string) []byte {
	if e := r.island.active.Load(); e != nil {
		if v, ok := e.value(key); ok {
			return v
		}
	}
	return r.island.opts.FSM.Value(key)
}

// Values returns the values of all keys with the given prefix. In island mode it includes local
// changes.
func (r RulerView) Values(prefix string) map[string][]byte {
	values := r.island.opts.FSM.Values(prefix)
	if e := r.island.active.Load(); e != nil {
		e.overlay(values, prefix)
	}
	return values
}

// Owned returns the series of owner whose newest sample is older than before. In island mode it
// returns them only once per owner, which lets the ruler mark series from before the outage as
// stale. Prometheus itself handles staleness for the series written in island mode.
func (r RulerView) Owned(owner string, before int64) []labels.Labels {
	if e := r.island.active.Load(); e != nil && !e.firstUse(owner) {
		return nil
	}
	return r.island.opts.FSM.Owned(owner, before)
}
