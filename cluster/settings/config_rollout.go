// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package settings

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Agreement returns the registry through which the features of this node agree on their
// configuration with the other nodes.
func (m *Manager) Agreement() *rollout.Registry { return m.config.registry }

// configRollout connects a rollout.Registry to the other nodes and to the key-value store.
type configRollout struct {
	id       string
	registry *rollout.Registry
	raft     *raftnode.Raft
	fsm      *fsm.FSM
	peers    *peers.Table
	calls    *transport.RPC
	timeout  time.Duration
	put      func(context.Context, kv.Changes) error
	logger   *slog.Logger
	limiter  logging.Limiter
	failures prometheus.Counter

	directoryID string
	inheritance *inheritanceCache

	mu               sync.Mutex // Protects the fields below.
	fetched          map[string]fetchedReport
	committed        rollout.Config
	committedChanged <-chan struct{} // Closed when committed is outdated. Nil before the first read.

	settled *rollout.View // The last view that needed no commit. Only used by commit.
}

type fetchedReport struct {
	report  rollout.Report
	summary rollout.Summary
}

// handleReport serves protocol.ConfigCall.
func (a *configRollout) handleReport(context.Context, struct{}) (rollout.Report, error) {
	report, _ := a.registry.Own()
	return report, nil
}

// followState applies commits to the view until ctx is done. It is separate from followPeers, so
// that a slow peer does not delay them.
func (a *configRollout) followState(ctx context.Context) {
	for {
		inheritanceChanged := a.fsm.Changed(kv.Inheritance.Prefix())
		_, changed := a.update()
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-inheritanceChanged:
		}
	}
}

// followPeers applies the members' reports to the view until ctx is done.
func (a *configRollout) followPeers(ctx context.Context) {
	for {
		changed := a.peers.Changed()
		a.update()
		due, _ := raftnode.ReviewTimer(a.peers)
		if a.fetch(ctx) {
			a.update()
			due = timeutil.Next(raftnode.ReviewInterval) // A request may have failed.
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-due:
		}
	}
}

// fetch gets the reports whose summaries have changed, and reports whether there were any.
func (a *configRollout) fetch(ctx context.Context) (changed bool) {
	var wg sync.WaitGroup
	for id, r := range a.peers.Fresh(a.raft.OtherMembers()) {
		summary := protocol.ConfigAttr.Get(r)
		a.mu.Lock()
		_, known := a.reportLocked(id, summary.Value)
		a.mu.Unlock()
		if known || summary.State != attribute.Present {
			continue
		}
		changed = true
		wg.Go(func() {
			callCtx, cancel := context.WithTimeout(ctx, a.timeout)
			defer cancel()
			report, err := protocol.ConfigCall.Do(callCtx, a.calls, id, struct{}{})
			if err == nil {
				a.mu.Lock()
				defer a.mu.Unlock()
				a.fetched[id] = fetchedReport{report, report.Summary()}
			} else if ctx.Err() == nil {
				a.failures.Inc()
				if a.limiter.Allow(id) {
					a.logger.Warn("Cannot fetch the configuration hashes of another node, will retry", "peer", id, "err", err)
				}
			}
		})
	}
	wg.Wait()
	return changed
}

// reportLocked returns the last known report of node id, and whether it has the given summary.
// Usually this node has the same one, which saves a request.
func (a *configRollout) reportLocked(id string, summary rollout.Summary) (_ rollout.Report, matches bool) {
	own, ownSummary := a.registry.Own()
	if summary == ownSummary {
		a.fetched[id] = fetchedReport{own, summary}
	}
	return a.fetched[id].report, a.fetched[id].summary == summary
}

// update rebuilds the view. It returns the committed configuration, and a channel that is closed when
// that changes.
func (a *configRollout) update() (rollout.Config, <-chan struct{}) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.committedChanged == nil || isClosed(a.committedChanged) {
		a.committedChanged = a.fsm.Changed(kv.AgreedConfig.Prefix())
		a.committed = rollout.Read(a.fsm)
	}
	v := rollout.View{Self: a.id, Voters: a.raft.Voters(), Members: map[string]rollout.Member{}}
	v.Directories, v.Inheritance = map[string]string{a.id: a.directoryID}, a.inheritance.get().Records
	if len(v.Voters) > 1 {
		v.Agreed = a.committed
	}
	for _, id := range a.raft.OtherMembers() {
		r, _, live := a.peers.Live(id)
		if !live {
			continue
		}
		var m rollout.Member
		if summary, ok := protocol.ConfigAttr.Get(r).LastKnown(); ok {
			_, fresh := a.peers.Get(id)
			m.Report, m.Current = a.reportLocked(id, summary)
			m.Current = m.Current && fresh
		}
		v.Members[id], v.Directories[id] = m, voterOf(id, r).Directory
	}
	maps.DeleteFunc(a.fetched, func(id string, _ fetchedReport) bool { _, live := v.Members[id]; return !live })
	a.registry.Update(v)
	return a.committed, a.committedChanged
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// commit is the leader task that commits what a majority of the voters has.
func (a *configRollout) commit(ctx context.Context) error {
	a.fetch(ctx)
	committed, _ := a.update()
	view := a.registry.View()
	if view == a.settled {
		return nil
	}
	changes := view.Decide(committed)
	if changes.Empty() {
		a.settled = view
		return nil
	}
	if err := a.put(ctx, changes); err != nil {
		return fmt.Errorf("commit the agreed configuration: %w", err)
	}
	committed, _ = a.update()
	if len(view.Voters) > 1 {
		a.logger.Info("A majority of the voters has changed the configuration", "configuration", committed.Digest())
	}
	return nil
}
