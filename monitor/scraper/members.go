// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

const (
	// relayPath is the peer endpoint that serves the report or a target list of a third node.
	relayPath = "/scrape/relay"
	// staleGrace is how long a stale report still counts, so that one slow poll moves no targets.
	staleGrace = 3 * time.Second
	// peerTimeout limits one request to a peer.
	peerTimeout = 2 * time.Second
	// maxResponseBytes limits the size of a peer's response.
	maxResponseBytes = 64 << 20
)

// memberView is the member list from which this node computes the assignment. Safe for concurrent
// use.
//
// A node leaves a target to a peer only on recent evidence that the peer scrapes it. Nodes whose
// views differ may therefore scrape a target twice, but they never leave it to each other. To keep
// the views equal while a link is down, a node fetches the reports that it lacks from a third node.
type memberView struct {
	cluster Cluster

	mu    sync.Mutex              // Protects stale.
	stale map[string]*staleMember // The members that do not answer this node's polls.
}

// staleMember is the secondhand knowledge of a member.
type staleMember struct {
	expires time.Time                  // When the member stops counting.
	relay   string                     // The node that last relayed its report, or "".
	told    map[string]json.RawMessage // The attributes in that report.
}

// members returns this node and the members of which it has a recent report, direct or relayed.
func (v *memberView) members(now time.Time) []cluster.Member {
	all := v.cluster.Members()
	v.mu.Lock()
	defer v.mu.Unlock()
	var out []cluster.Member
	stale := map[string]*staleMember{}
	for _, m := range all {
		if !m.Stale || m.ID == v.cluster.ID() {
			out = append(out, m)
			continue
		}
		known := v.stale[m.ID]
		if known == nil {
			known = &staleMember{expires: now.Add(staleGrace)}
		}
		stale[m.ID] = known
		if known.relay != "" {
			m.Told = known.told
		}
		if now.Before(known.expires) {
			out = append(out, m)
		}
	}
	v.stale = stale
	return out
}

// run fetches the reports of stale members until ctx is done.
func (v *memberView) run(ctx context.Context) {
	for cluster.Sleep(ctx, memberPollInterval); ctx.Err() == nil; cluster.Sleep(ctx, tick.Until(memberPollInterval)) {
		v.refresh(ctx)
	}
}

// refresh asks the reachable members for the reports of the stale ones.
func (v *memberView) refresh(ctx context.Context) {
	members := slices.DeleteFunc(v.cluster.Members(), func(m cluster.Member) bool { return m.ID == v.cluster.ID() })
	var wg sync.WaitGroup
	for _, m := range members {
		for _, relay := range members {
			if m.Stale && !relay.Stale {
				wg.Go(func() { v.fetchReport(ctx, m.ID, relay.ID) })
			}
		}
	}
	wg.Wait()
}

// fetchReport asks relay for the report of node id. A failure is the usual result, because most
// stale members are down.
func (v *memberView) fetchReport(ctx context.Context, id, relay string) {
	var told map[string]json.RawMessage
	b, err := askPeer(ctx, v.cluster, relay, relayPath+"?"+url.Values{"node": {id}}.Encode(), nil)
	if err != nil || json.Unmarshal(b, &told) != nil {
		return
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if known := v.stale[id]; known != nil {
		*known = staleMember{expires: time.Now().Add(staleGrace), relay: relay, told: told}
	}
}

// get returns the target list that node id serves at path, through a relay if necessary.
func (v *memberView) get(ctx context.Context, id, path string) ([]byte, error) {
	v.mu.Lock()
	if known := v.stale[id]; known != nil && known.relay != "" {
		id, path = known.relay, relayPath+"?"+url.Values{"node": {id}, "path": {path}}.Encode()
	}
	v.mu.Unlock()
	return askPeer(ctx, v.cluster, id, path, nil)
}

// ServeHTTP serves relayPath. It relays only firsthand reports, so that two nodes cannot keep the
// report of a dead node alive between them.
func (v *memberView) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	id, path := r.FormValue("node"), r.FormValue("path")
	members := v.cluster.Members()
	i := slices.IndexFunc(members, func(m cluster.Member) bool { return m.ID == id && !m.Stale })
	switch {
	case i < 0:
		http.Error(w, "no recent report of the node", http.StatusNotFound)
	case path == "":
		_ = json.NewEncoder(w).Encode(members[i].Told) // The peer retries on failure.
	case path == targetsPath, path == declinedPath, path == jobsPath, path == seriesPath:
		b, err := askPeer(r.Context(), v.cluster, id, path, nil)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		_, _ = w.Write(b) // The peer retries on failure.
	default:
		http.Error(w, "the path cannot be relayed", http.StatusBadRequest)
	}
}

// askPeer sends a request to node id and returns the response body. It uses POST if there is a
// request body, and GET otherwise.
func askPeer(ctx context.Context, c Cluster, id, uri string, body []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	method, reader := http.MethodGet, io.Reader(nil)
	if body != nil {
		method, reader = http.MethodPost, bytes.NewReader(body)
	}
	resp, err := c.AskPeer(ctx, id, method, uri, nil, reader)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, errors.New(resp.Status)
	}
	return io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
}
