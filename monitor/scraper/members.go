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
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

const (
	// relayPath is the peer endpoint that serves the report or a target list of a third node.
	relayPath = "/scrape/relay"
	// peerTimeout limits one request to a peer.
	peerTimeout = 2 * time.Second
	// maxResponseBytes limits the size of a peer's response.
	maxResponseBytes = 64 << 20
)

// memberView gives access to the reports and the target lists of the live nodes.
type memberView struct{ cluster Cluster }

// members returns the live members. It omits this node if the others cannot reach it, because they
// then scrape its targets.
func (v *memberView) members() []cluster.Member {
	return slices.DeleteFunc(v.cluster.Members(), func(m cluster.Member) bool { return m.Unreachable })
}

// get returns the target list that node id serves at path.
func (v *memberView) get(ctx context.Context, id, path string) ([]byte, error) {
	return v.ask(ctx, id, path, nil)
}

// ask is like askPeer, but goes through the node that relays the reports of node id, if there is one.
func (v *memberView) ask(ctx context.Context, id, path string, body []byte) ([]byte, error) {
	for _, m := range v.cluster.Members() {
		if m.ID == id && m.Relay != "" {
			return askPeer(ctx, v.cluster, m.Relay, relayPath+"?"+url.Values{"node": {id}, "path": {path}}.Encode(), body)
		}
	}
	return askPeer(ctx, v.cluster, id, path, body)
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
	case path == "": // Only older releases request reports here.
		_ = json.NewEncoder(w).Encode(members[i].Told) // The peer retries on failure.
	case path == targetsPath, path == declinedPath, path == jobsPath, path == seriesPath, path == sourcesPath, path == presencePath:
		b, err := io.ReadAll(io.LimitReader(r.Body, maxResponseBytes))
		if err == nil {
			b, err = askPeer(r.Context(), v.cluster, id, path, b)
		}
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
	if len(body) > 0 {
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
