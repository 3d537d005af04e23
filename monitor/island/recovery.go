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
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/kv"
)

const (
	// peerPath is the peer endpoint from which the leader fetches a node's rule state (GET) and at
	// which it starts the node's backfill (POST).
	peerPath = "/island"
	// maxResponseBytes limits the size of the rule state that the leader reads from a node.
	maxResponseBytes = 64 << 20
	// ruleStateTimeout is how long a new leader waits for nodes that may have newer rule state.
	ruleStateTimeout = 20 * time.Second
)

// errNotYet means that an operation should be retried, because a node is still in island mode, a
// node has not reported yet, or a retry delay has not passed.
var errNotYet = errors.New("not yet")

// lead runs while this node is the leader. It writes heartbeats to the outage record. After an
// outage, it restores the rule state from the islands and has them backfill their samples.
func (i *Island) lead(term context.Context) {
	for start := time.Now(); term.Err() == nil; {
		r, err := i.heartbeat(term)
		if err == nil && r.RulesDue { // The latest rule state is in a node's local store.
			err = i.restoreRuleState(term, r, start)
		}
		if err == nil {
			if err = i.requestBackfills(term, r); err == nil || !r.recentOutage() {
				i.settled.Store(cluster.TermOf(term))
			}
		}
		wait, _ := i.opts.heartbeatTiming()
		switch {
		case err == nil:
		case errors.Is(err, errNotYet):
			wait = checkInterval
		case term.Err() == nil:
			i.failures.Inc()
			i.logger.Warn("Recovery from quorum loss is incomplete: cannot restore rule state or backfill samples, will retry",
				"err", err)
		}
		cluster.Sleep(term, wait)
	}
}

// Recovered reports whether the leader has finished recovering from earlier outages, as far as it
// knows, in the term to which the context belongs.
func (i *Island) Recovered(term context.Context) bool {
	return i.settled.Load() == cluster.TermOf(term)
}

// lastIsland returns the node that stayed in island mode the longest during the latest outage, or
// "" if there is none. sure reports whether no other node can have newer state, either because this
// one was an island until the end of the outage or because all nodes have reported.
func (i *Island) lastIsland(r outageRecord) (id string, sure bool) {
	newest, reported := time.Time{}, 0
	for _, m := range i.opts.Cluster.Members() {
		status, ok := statusAttribute.Get(m).LastKnown() // A stale report counts too.
		if !ok || !status.Since.IsZero() {
			continue
		}
		reported++
		if status.Store && r.olderThan(status.Newest) && status.Newest.After(newest) {
			id, newest = m.ID, status.Newest
		}
	}
	return id, reported == len(i.opts.Cluster.Servers()) || newest.After(r.Outages[len(r.Outages)-1].To.Add(-time.Minute))
}

// restoreRuleState replaces the replicated rule state with that of the last island. It waits for
// nodes that have not reported until ruleStateTimeout after start, the beginning of the term.
func (i *Island) restoreRuleState(term context.Context, r outageRecord, start time.Time) error {
	from, sure := i.lastIsland(r)
	if !sure && time.Since(start) < ruleStateTimeout {
		return errNotYet
	}
	var changes kv.Changes
	if from != "" {
		var values map[string][]byte
		b, err := i.request(term, from, http.MethodGet)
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
	_, err := i.updateRecord(term, changes, func(r *outageRecord) { r.RulesDue = false })
	return err
}

// requestBackfills has every former island backfill its samples. The nodes take turns, so that each
// can skip the samples that the previous ones imported. Shortly after an outage, it returns
// errNotYet if a node is still in island mode.
func (i *Island) requestBackfills(term context.Context, r outageRecord) error {
	var errs []error
	for _, m := range i.opts.Cluster.Members() {
		status, ok := statusAttribute.Get(m).LastKnown() // A stale report counts too.
		if !ok || !status.Store {
			continue
		}
		if !status.Since.IsZero() {
			if r.recentOutage() {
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
	resp, err := i.opts.Cluster.AskPeer(term, id, method, peerPath+"?term="+strconv.FormatUint(cluster.TermOf(term), 10), nil, nil)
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
		err = i.backfill(cluster.WithTerm(r.Context(), term))
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}
