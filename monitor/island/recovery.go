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
	"strconv"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm/digest"
	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

const (
	// peerPath is the peer endpoint from which the leader fetches a node's rule state (GET) and at
	// which it starts the node's backfill (POST).
	peerPath = "/island"
	// maxResponseBytes limits the size of the rule state and of the samples that the leader reads
	// from a node.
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
func (i *Island) lead(term context.Context) {
	var heartbeats sync.WaitGroup
	defer heartbeats.Wait()
	heartbeats.Go(func() { i.runHeartbeats(term) })
	for ; term.Err() == nil; cluster.Sleep(term, tick.Until(checkInterval)) {
		if p := i.progress.Load(); p.ctx.Err() == nil {
			ctx, cancel := context.WithCancel(term)
			stop := context.AfterFunc(p.ctx, cancel)
			i.leadCommitting(ctx)
			stop()
			cancel()
		}
	}
}

// leadCommitting restores the rule state, and then runs the leader's tasks and the backfills until
// ctx is done.
func (i *Island) leadCommitting(ctx context.Context) {
	var tasks sync.WaitGroup
	defer i.settled.Store(0)
	defer i.gap.Store(nil)
	defer tasks.Wait()
	i.awaitRuleState(ctx)
	every, _ := i.opts.heartbeatTiming()
	for started := false; ctx.Err() == nil; started = true {
		r, err := i.readRecord()
		i.gap.Store(i.findGap(r))
		if !started {
			for _, task := range i.leaderTasks {
				tasks.Go(func() { task(ctx) })
			}
		}
		if err == nil && r.RulesDue { // The rules are running, so their state is the latest.
			err = i.replaceRuleState(ctx, kv.Changes{})
		}
		if err == nil {
			if err = i.requestBackfills(ctx, r); err == nil || !r.latest().recent() {
				i.settled.Store(cluster.TermOf(ctx))
			}
		}
		i.reportFailure(ctx, "Recovery from quorum loss is incomplete: cannot backfill samples, will retry", err)
		if errors.Is(err, errNotYet) {
			cluster.Sleep(ctx, checkInterval)
		} else {
			cluster.Sleep(ctx, tick.Until(every))
		}
	}
}

// reportFailure counts and logs an error of the leader's work, unless it is expected.
func (i *Island) reportFailure(ctx context.Context, msg string, err error) {
	if err == nil || errors.Is(err, errNotYet) || ctx.Err() != nil {
		return
	}
	i.failures.Inc()
	if i.logLimiter.Allow(msg) {
		i.logger.Warn(msg, "err", err)
	}
}

// Recovered reports whether the leader has finished recovering from earlier outages, as far as it
// knows, in the term to which the context belongs.
func (i *Island) Recovered(term context.Context) bool {
	return i.settled.Load() == cluster.TermOf(term)
}

// awaitRuleState returns when the replicated rule state is the latest one, or when it is no longer
// worth waiting for. The wait counts from the end of the outage, so an election does not restart it.
func (i *Island) awaitRuleState(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout+readTimeout) // In case nothing commits.
	defer cancel()
	r, err := i.heartbeat(ctx)
	for ; err != nil && ctx.Err() == nil; r, err = i.heartbeat(ctx) {
		i.reportFailure(ctx, "Cannot commit a heartbeat to the outage record, will retry", err)
		cluster.Sleep(ctx, checkInterval)
	}
	for ; r.RulesDue && ctx.Err() == nil; cluster.Sleep(ctx, checkInterval) {
		err := i.restoreRuleState(ctx, r)
		i.reportFailure(ctx, "Cannot restore the rule state from island mode; pending alerts may start over", err)
		if err == nil || !errors.Is(err, errNotYet) && !r.due().recent() {
			return
		}
	}
}

// lastIsland returns the node that stayed in island mode the longest during the latest outage, or
// "" if there is none. sure reports whether no other node can have much newer state: no member is
// still an island, and either the state is recent or all of the given number of nodes have reported.
func lastIsland(r outageRecord, members []cluster.Member, nodes int) (id string, sure bool) {
	newest, reported, leaving := r.due().From, 0, false
	for _, m := range members {
		switch status, ok := statusAttribute.Get(m).LastKnown(); { // A stale report counts too.
		case !ok:
		case status.isIsland():
			leaving = leaving || !m.Stale
		default:
			reported++
			if status.Store && status.Newest.After(newest) {
				id, newest = m.ID, status.Newest
			}
		}
	}
	return id, !leaving && (reported == nodes || r.latest().To.Sub(newest) < maxStateAge)
}

// restoreRuleState replaces the replicated rule state with that of the last island. Shortly after
// the outage, it returns errNotYet if a node that may have newer state has not reported.
func (i *Island) restoreRuleState(term context.Context, r outageRecord) error {
	from, sure := lastIsland(r, i.opts.Cluster.Members(), len(i.opts.Cluster.Servers()))
	if !sure && r.due().recent() {
		return errNotYet
	}
	var changes kv.Changes
	if from != "" {
		ctx, cancel := context.WithTimeout(term, readTimeout)
		defer cancel()
		var values map[string][]byte
		b, err := i.request(ctx, from, http.MethodGet)
		if err == nil {
			err = json.Unmarshal(b, &values)
		}
		if err != nil {
			return fmt.Errorf("fetch rule state from node %s: %w", from, err)
		}
		for key := range kv.Rules.Snapshot(i.opts.FSM) {
			if _, ok := values[key]; !ok {
				values[key] = nil // Deletes the key.
			}
		}
		kv.Rules.SetEncoded(&changes, values)
	}
	return i.replaceRuleState(term, changes)
}

// replaceRuleState commits changes to the rule state, and records that it is the latest one.
func (i *Island) replaceRuleState(term context.Context, changes kv.Changes) error {
	_, err := i.updateRecord(term, changes, func(r *outageRecord) { r.RulesDue, r.FirstDue = false, outage{} })
	return err
}

// requestBackfills has every former island backfill its samples. The nodes take turns, so that each
// can skip the samples that the previous ones imported. Shortly after an outage, it returns
// errNotYet if a node is still in island mode.
func (i *Island) requestBackfills(term context.Context, r outageRecord) error {
	members, g := i.opts.Cluster.Members(), i.gap.Load()
	// The node that the rules read from goes first, so that they stop depending on it.
	if at := slices.IndexFunc(members, func(m cluster.Member) bool { return g != nil && m.ID == g.node }); at > 0 {
		members = slices.Concat(members[at:], members[:at])
	}
	var errs []error
	for _, m := range members {
		status, ok := statusAttribute.Get(m).LastKnown() // A stale report counts too.
		if !ok || !status.Store {
			continue
		}
		if status.isIsland() {
			if r.latest().recent() {
				errs = append(errs, errNotYet)
			}
			continue
		}
		if _, err := i.request(term, m.ID, http.MethodPost); err != nil {
			errs = append(errs, fmt.Errorf("node %s: %w", m.ID, err))
		}
	}
	return errors.Join(errs...)
}

// request sends a request to the Island of node id and returns the response body.
func (i *Island) request(term context.Context, id, method string) ([]byte, error) {
	resp, err := i.askPeer(term, id, method, peerPath+"?paced=1&term="+strconv.FormatUint(cluster.TermOf(term), 10), nil, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err == nil && resp.StatusCode != http.StatusOK {
		err = errors.New(string(b))
	}
	return b, err
}

// ServeHTTP serves the leader's requests. GET returns this node's rule state, and POST backfills
// its samples.
func (i *Island) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		values := kv.Rules.Snapshot(i.opts.FSM)
		if s := i.store.Load(); s != nil {
			s.overlay(values, kv.Rules.Prefix())
		}
		_ = json.NewEncoder(w).Encode(values) // The leader retries if the response is incomplete.
		return
	}
	term, err := strconv.ParseUint(r.FormValue("term"), 10, 64)
	if err == nil {
		// A leader of an older version delays its rules and its heartbeats until the backfill is done.
		hurry := r.FormValue("paced") == ""
		err = i.backfill(cluster.WithTerm(r.Context(), term), digest.NewPacer(hurry))
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
