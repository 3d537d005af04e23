// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	"github.com/deucaliondb/deucalion/monitor/rules"
)

const (
	// maxResponseBytes limits the size of the rule state and of the samples that the leader reads
	// from a node, unless gapMemoryDivisor allows more.
	maxResponseBytes = 64 << 20
	// maxStateAge is how old the rule state may be at the end of an outage, for the leader to use it
	// without waiting for unreachable nodes. The ruler treats such a pause as a failover.
	maxStateAge = time.Minute
)

// errNotYet means that an operation should be retried, because a node is still in island mode, a
// node has not reported yet, or a retry delay has not passed.
var errNotYet = errors.New("not yet")

// lead runs while this node is the leader. A leader may stay in office although nothing commits. It
// then leaves the rules to an island, and recovers afterwards like a new leader.
func (i *Island) lead(ctx context.Context, term uint64) {
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() { i.runHeartbeats(ctx, term) })
	background.Go(func() { i.handOverIfBacklogged(ctx) })
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, timeutil.Until(trigger.CheckInterval)) {
		if p := i.progress.Load(); p.ctx.Err() == nil {
			committing, cancel := context.WithCancel(ctx)
			stop := context.AfterFunc(p.ctx, cancel)
			i.leadCommitting(committing, term)
			stop()
			cancel()
		}
	}
}

// leadCommitting restores the rule state, and then runs the leader's tasks and the merges until
// ctx is done. It returns early after another outage with islands, so that it can be called again.
func (i *Island) leadCommitting(ctx context.Context, term uint64) {
	var tasks sync.WaitGroup
	defer i.settled.Store(0)
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	asked := i.awaitRuleState(ctx, term)
	every, _ := i.opts.heartbeatTiming()
	for started := false; ctx.Err() == nil; started = true {
		r, err := i.readRecord()
		members := i.opts.Cluster.Roster.Members()
		if slices.ContainsFunc(formerIslands(r, members), func(p peer) bool { return !asked[p.id] }) {
			return
		}
		if !started {
			for _, task := range i.leaderTasks {
				tasks.Go(func() { task(ctx, term) })
			}
		}
		if err == nil && r.RulesDue { // The rules are running, so their state is the latest.
			err = i.replaceRuleState(ctx, term, kv.Changes{})
		}
		if err == nil {
			err = i.requestMerges(ctx, term, r, members)
			if err == nil || !r.latest().recent() && !errors.Is(err, errNotYet) {
				i.settled.Store(term)
			}
		}
		i.reportFailure(ctx, "Recovery from quorum loss is incomplete: cannot merge the samples of island mode, will retry", err)
		if errors.Is(err, errNotYet) {
			timeutil.Sleep(ctx, trigger.CheckInterval)
		} else {
			timeutil.Sleep(ctx, timeutil.Until(every))
		}
	}
}

// reportFailure counts and logs an error of background work, unless it is expected.
func (i *Island) reportFailure(ctx context.Context, msg string, err error) {
	if err == nil || errors.Is(err, errNotYet) || errors.Is(err, localdb.ErrRetryDelay) || ctx.Err() != nil {
		return
	}
	i.failures.Inc()
	if i.logLimiter.Allow(msg) {
		i.logger.Warn(msg, "err", err)
	}
}

// Recovered reports whether the leader has finished recovering from earlier outages, as far as it
// knows, in the given term. It is also true during a disk shortage, because the merge then waits
// for the uploads that free space, and not the other way around.
func (i *Island) Recovered(term uint64) bool {
	return i.shortage() || i.settled.Load() == term
}

// awaitRuleState returns when the replicated rule state is the latest one, or when it is no longer
// worth waiting for. The wait counts from the end of the outage, so an election does not restart it.
// The result holds the IDs of the nodes that were asked for their state.
func (i *Island) awaitRuleState(ctx context.Context, term uint64) map[string]bool {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout+readTimeout) // In case nothing commits.
	defer cancel()
	r, err := i.heartbeat(ctx, term, entry.Mode{})
	for ; err != nil && ctx.Err() == nil; r, err = i.heartbeat(ctx, term, entry.Mode{}) {
		i.reportFailure(ctx, "Cannot commit a heartbeat to the outage record, will retry", err)
		timeutil.Sleep(ctx, trigger.CheckInterval)
	}
	asked := map[string]bool{}
	for ; ; timeutil.Sleep(ctx, trigger.CheckInterval) {
		members := i.opts.Cluster.Roster.Members()
		mayWait := ctx.Err() == nil && r.RulesDue && r.FirstDue.recent()
		if mayWait && !hasLatestState(r, members, len(i.opts.Cluster.Roster.Servers())) {
			continue
		}
		islands := formerIslands(r, members)
		for _, p := range islands {
			asked[p.id] = true
		}
		err := i.restoreRuleState(ctx, term, islands)
		i.reportFailure(ctx, "Cannot restore the rule state from island mode; pending alerts may start over", err)
		if err == nil || !mayWait {
			return asked
		}
	}
}

// formerIslands returns the nodes that have left island mode with a rule state to merge. Once the
// rules run again there are none, because the ruler itself takes over the alerts of a later island.
func formerIslands(r outageRecord, members []cluster.Member) []peer {
	if !r.RulesDue {
		return nil
	}
	return peersWhere(members, func(s protocol.IslandStatus) bool { return s.HasRejoined() && s.Newest.After(r.FirstDue.From) })
}

// hasLatestState reports whether no other node can have much newer rule state than the members: no
// member may still be an island, and either the state is recent or all of the nodes have reported.
func hasLatestState(r outageRecord, members []cluster.Member, nodes int) bool {
	mayBeIsland := func(m cluster.Member) bool {
		return awaitsReport(m) || protocol.IslandAttr.Get(m).Value.IsIsland()
	}
	if slices.ContainsFunc(members, mayBeIsland) {
		return false
	}
	isRecent := func(at time.Time) bool { return r.latest().To.Sub(at) < maxStateAge }
	rejoined := peersWhere(members, protocol.IslandStatus.HasRejoined)
	return len(rejoined) == nodes || isRecent(r.FirstDue.From) ||
		slices.ContainsFunc(rejoined, func(p peer) bool { return isRecent(p.Newest) })
}

// awaitsReport reports whether the status of m may be from before an outage, as after a pause of this
// process.
func awaitsReport(m cluster.Member) bool { return m.Stale && m.Relay == "" }

// restoreRuleState commits the merged rule state of the islands that respond.
func (i *Island) restoreRuleState(ctx context.Context, term uint64, islands []peer) error {
	if len(islands) == 0 {
		return nil
	}
	values, err := i.fetchRuleState(ctx, islands)
	if len(values) == 0 {
		return err
	}
	for key := range kv.Rules.Snapshot(i.opts.FSM) {
		if _, ok := values[key]; !ok {
			values[key] = nil // Deletes the key.
		}
	}
	var changes kv.Changes
	kv.Rules.SetEncoded(&changes, values)
	return errors.Join(err, i.replaceRuleState(ctx, term, changes))
}

// fetchRuleState merges the rule states of the islands. On error, the result is partial.
func (i *Island) fetchRuleState(ctx context.Context, islands []peer) (kv.Snapshot, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	states, errs := peers.AskAll(islands, func(p peer) (state map[string][]byte, _ error) {
		decode := func(_ http.Header, r io.Reader) error { return json.NewDecoder(r).Decode(&state) }
		if err := i.request(ctx, p.id, http.MethodGet, protocol.IslandPath, nil, decode); err != nil {
			return state, fmt.Errorf("fetch rule state from node %s: %w", p.id, err)
		}
		return state, nil
	})
	merged, err := rules.MergeStates(states...)
	return merged, errors.Join(append(errs, err)...)
}

// ruleState returns the replicated rule state with this node's local changes.
func (i *Island) ruleState() kv.Snapshot {
	values := kv.Rules.Snapshot(i.opts.FSM)
	if s := i.store.Load(); s != nil {
		s.overlay(values, kv.Rules.Prefix())
	}
	return values
}

// replaceRuleState commits changes to the rule state, and records that it is the latest one.
func (i *Island) replaceRuleState(ctx context.Context, term uint64, changes kv.Changes) error {
	_, err := i.updateRecord(ctx, term, entry.Mode{}, changes, func(r *outageRecord) { r.RulesDue, r.FirstDue = false, outage{} })
	return err
}

// request sends a request to the Island of node id, and passes the response body to read.
func (i *Island) request(ctx context.Context, id, method, uri string, body io.Reader, read func(http.Header, io.Reader) error) error {
	resp, err := i.askPeer(ctx, id, method, uri, nil, body)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	limited := http.MaxBytesReader(nil, resp.Body, max(maxResponseBytes, memory.Limit()/gapMemoryDivisor))
	switch resp.StatusCode {
	case http.StatusOK:
		return read(resp.Header, limited)
	case http.StatusGone:
		return errNoStore
	}
	reason, _ := io.ReadAll(limited)
	return fmt.Errorf("status %s: %s", resp.Status, reason)
}

// ServeHTTP serves protocol.IslandPath. GET returns this node's rule state, and POST merges
// its samples.
func (i *Island) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		_ = json.NewEncoder(w).Encode(i.ruleState()) // The peer retries if the response is incomplete.
		return
	}
	if err := i.serveMerge(r); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
