// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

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

	promgate "github.com/prometheus/prometheus/util/gate"

	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/util/redact"
)

const (
	// peerWait bounds how long an answer waits for the part of another node.
	peerWait = 5 * time.Second
	// peerBytes bounds the part of one node.
	peerBytes = 256 << 20
	// partTimes is what a part takes until the answer is sent, times its length: it is decoded, put together and encoded.
	partTimes = 8
	// partsAtOnce bounds what this node tells others at once.
	partsAtOnce = 4
)

// forPeers serves the requests of other nodes for what they do not know alone: each node scrapes its own targets, and one node
// evaluates the rules. The paths are those of the API, and the answers of local speak of this node alone. Nothing else is
// served: this way leads past the passwords of the web configuration.
func (a shared) forPeers(local http.Handler) http.Handler {
	local = http.StripPrefix("/api/v1", few(partsAtOnce, local))
	mux := http.NewServeMux()
	for path := range targetRoutes {
		mux.Handle("GET /api/v1"+path, local)
	}
	for _, path := range ruleRoutes {
		mux.Handle("GET /api/v1"+path, a.whileRuling(local))
	}
	return mux
}

// few lets only so many requests pass at once.
func few(atOnce int, next http.Handler) http.Handler {
	places := promgate.New(atOnce)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := places.Start(r.Context()); err != nil {
			return // nobody waits for the answer
		}
		defer places.Done()
		next.ServeHTTP(w, r)
	})
}

// shared serves what no node knows alone.
type shared struct{ *API }

// part is what one node knows of something that the nodes share.
type part struct {
	node string
	data json.RawMessage
}

// gather asks all live nodes at once for their part of what r asks for, path being that of r below /api/v1. This node's
// part comes first. Of each node whose part is missing a warning says so. Without any part there is an error.
func (a shared) gather(r *http.Request, path string) (parts []part, warnings []string, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), peerWait)
	defer cancel()
	ids := a.members()
	answers, errs := make([]json.RawMessage, len(ids)), make([]error, len(ids))
	var all sync.WaitGroup
	for i, id := range ids {
		all.Go(func() { answers[i], errs[i] = a.askPart(ctx, id, path, r.URL.RawQuery) })
	}
	all.Wait()
	for i, id := range ids {
		if errs[i] == nil {
			parts = append(parts, part{id, answers[i]})
			continue
		}
		errs[i] = fmt.Errorf("node %s: %w", id, errs[i])
		warnings = append(warnings, errs[i].Error())
	}
	if len(parts) == 0 {
		return nil, nil, firstRefusal(errs)
	}
	return parts, warnings, nil
}

// members are the ids of the live nodes, this one first.
func (a shared) members() []string {
	ids := []string{a.id}
	for _, m := range a.cfg.Cluster.Members() {
		if m.ID != a.id {
			ids = append(ids, m.ID)
		}
	}
	slices.Sort(ids[1:])
	return ids
}

// askPart asks one node, which may be this one, for its part. An error of its API is a failure.
func (a shared) askPart(ctx context.Context, id, path, query string) (json.RawMessage, error) {
	resp, err := a.cfg.Cluster.AskPeer(ctx, id, http.MethodGet, "/api/v1"+path+"?"+query, nil, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	var answer struct {
		Data      json.RawMessage `json:"data"`
		ErrorType string          `json:"errorType"`
		Error     string          `json:"error"`
	}
	err = json.NewDecoder(admission.Reader(ctx, io.LimitReader(resp.Body, peerBytes), partTimes)).Decode(&answer)
	switch {
	case resp.StatusCode == http.StatusOK:
		return redact.URLs(answer.Data), err // labels of targets have the URL of their discovery
	case err != nil || answer.Error == "": // not from the API: it is not ready, say
		return nil, errors.New(resp.Status)
	}
	return nil, failure{error: errors.New(answer.Error), code: resp.StatusCode, typ: answer.ErrorType}
}

// firstRefusal is the error of a request that all nodes refuse alike because it is wrong, else all errors.
func firstRefusal(errs []error) error {
	for _, err := range errs {
		if why := (*admission.Error)(nil); errors.As(err, &why) {
			return why
		}
		if refused := (failure{}); errors.As(err, &refused) && refused.code < http.StatusInternalServerError {
			return refused
		}
	}
	return failure{error: errors.Join(errs...), code: http.StatusServiceUnavailable}
}
