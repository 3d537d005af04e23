// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/deucaliondb/deucalion/storage/querylimit"
)

var errSilentNode = errors.New("timed out waiting for its response")

// collector receives the successful responses of one node, until it wants no more. They are not
// redacted.
type collector interface {
	Add(response []byte) (more bool, err error)
}

// collect forwards a request for one of targetRoutes to all live nodes. It returns the collectors of
// those that responded, this node first, and a warning for each of the others.
func collect[C collector](a *API, r *http.Request, newCollector func(node string) C) ([]C, []string, error) {
	task := querylimit.TaskFromContext(r.Context())
	task.Release()
	defer task.Yield(r.Context())
	ctx, cancel := context.WithTimeout(r.Context(), listTimeout)
	defer cancel()
	c := &collection{api: a, uri: "/api/v1" + r.URL.Path + "?" + r.URL.RawQuery}
	ids, start := fanout{a}.members(), time.Now()
	nodes, failures, err := askAll(ids, func(id string) (C, error) {
		into := newCollector(id)
		return into, c.fetch(ctx, id, into)
	})
	var warnings []string
	for _, failure := range failures {
		warnings = append(warnings, failure.Error())
	}
	err = cmp.Or(c.refused, querylimit.FromContext(ctx).Err(), err)
	if err == nil && len(failures) == 0 {
		warnings = a.movingTargetWarnings(r, ids, start)
	}
	return nodes, warnings, err
}

// movingTargetWarnings describes what a list may lack although all live nodes have responded.
func (a *API) movingTargetWarnings(r *http.Request, nodes []string, start time.Time) []string {
	switch r.URL.Path {
	case "/targets":
		return a.cfg.Scraper.ListWarnings(r.Context(), nodes, start, r.URL.Query().Get("scrapePool"), false)
	case "/targets/metadata":
		return a.cfg.Scraper.ListWarnings(r.Context(), nodes, start, "", true)
	}
	return nil // Every node has all scrape pools.
}

// collection is the state of one call of collect.
type collection struct {
	api *API
	uri string

	mu      sync.Mutex // serializes the use of the request's querylimit.Read, and protects refused
	refused error      // why memory could not be reserved
}

// reserve reserves the memory for a response of the given size, and for the index of its entries.
func (c *collection) reserve(ctx context.Context, size int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.refused == nil {
		c.refused = querylimit.Reserve(ctx, int64(size+size/2))
	}
	return c.refused
}

// fetch passes the responses of one node to a collector. Only silence is limited, because the time
// for the whole list depends on its length and on the load.
func (c *collection) fetch(ctx context.Context, id string, into collector) error {
	requestCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := peerTimeout
	if id == c.api.id { // This node can only be slow, not dead.
		timeout = stallTimeout
	}
	silence := time.AfterFunc(timeout, func() { cancel(errSilentNode) })
	header := http.Header{headerTargetFrames: {"1"}, headerTargetMoves: {"1"}}
	resp, err := c.api.cfg.Cluster.RPC.AskPeer(requestCtx, id, http.MethodGet, c.uri, header, nil)
	silence.Stop()
	if err == nil {
		defer resp.Body.Close()
		resp.Body = watchedBody{resp.Body, silence}
		err = c.read(ctx, resp, into)
	}
	if err != nil {
		return cmp.Or(context.Cause(requestCtx), err)
	}
	return nil
}

func (c *collection) read(ctx context.Context, resp *http.Response, into collector) error {
	ctx, task := c.api.schedule(ctx, querylimit.FromContext(ctx))
	defer task.End()
	responses := FrameReader{Response: resp, Reserve: func(size int) error { return c.reserve(ctx, size) }}
	for {
		status, body, err := responses.Next()
		if err != nil || status == 0 {
			return err
		}
		if status != http.StatusOK {
			return peerError(status, body)
		}
		task.Yield(ctx)
		if !utf8.Valid(body) { // Prometheus does not validate discovered labels.
			body = bytes.ToValidUTF8(body, []byte("\uFFFD"))
		}
		more, err := into.Add(body)
		if err != nil || !more {
			return err
		}
		task.Release()
	}
}

// watchedBody fires a timer if a read blocks for stallTimeout.
type watchedBody struct {
	io.ReadCloser
	silence *time.Timer
}

func (b watchedBody) Read(p []byte) (int, error) {
	b.silence.Reset(stallTimeout)
	defer b.silence.Stop()
	return b.ReadCloser.Read(p)
}
