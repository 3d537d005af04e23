// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/deucaliondb/deucalion/api/fanout"
	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// errCollected ends the responses of a node whose collector wants no more.
var errCollected = errors.New("no more responses are needed")

// collector receives the successful responses of one node, until it wants no more. They are not
// redacted.
type collector interface {
	Add(response []byte) (more bool, err error)
}

// collect forwards a request for one of targetRoutes to all live nodes. It returns the collectors of
// those that responded, this node first, and a warning for each of the others.
func collect[C collector](h *Handler, r *http.Request, newCollector func(node string) C) ([]C, []string, error) {
	task := cpu.TaskFromContext(r.Context())
	task.Release()
	defer task.Yield(r.Context())
	ctx, cancel := context.WithTimeout(r.Context(), httpapi.ListTimeout)
	defer cancel()
	c := &collection{handler: h, url: r.URL, shares: map[string][]byte{}}
	ids, start := h.cfg.Nodes.Live(), time.Now()
	nodes, failures, err := fanout.AskAll(ids, func(id string) (C, error) {
		into := newCollector(id)
		err := c.fetch(ctx, id, into)
		if errors.Is(err, errCollected) {
			return into, nil
		}
		return into, err
	})
	var warnings []string
	for _, failure := range failures {
		warnings = append(warnings, failure.Error())
	}
	err = cmp.Or(c.refused, readbudget.FromContext(ctx).Err(), err)
	pool, listsTargets := listedPool(r.URL)
	if err == nil && len(failures) == 0 && listsTargets { // Moving targets may still be missing.
		warnings = h.cfg.Scraper.ListWarnings(r.Context(), ids, c.shares, start, pool, r.URL.Path == "/targets/metadata")
	}
	return nodes, warnings, err
}

// listedPool returns the scrape pool whose targets a request lists, or "" for all. It returns false
// for the routes that describe the pools, which every node has.
func listedPool(u *url.URL) (pool string, listsTargets bool) {
	if u.Path == "/targets" {
		return u.Query().Get("scrapePool"), true
	}
	return "", u.Path == "/targets/metadata"
}

// collection is the state of one call of collect.
type collection struct {
	handler *Handler
	url     *url.URL // below /api/v1

	mu      sync.Mutex        // serializes the use of the request's readbudget.Read, and protects the fields below
	refused error             // why memory could not be reserved
	shares  map[string][]byte // the frames with statusShare, by node
}

// reserve reserves the memory for a response of the given size, and for the index of its entries.
func (c *collection) reserve(ctx context.Context, size int) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.refused == nil {
		c.refused = readbudget.Reserve(ctx, int64(size+size/2))
	}
	return c.refused
}

// fetch passes the responses of one node to a collector.
func (c *collection) fetch(ctx context.Context, id string, into collector) error {
	ctx, task := c.handler.cfg.Scheduler.Schedule(ctx, readbudget.FromContext(ctx))
	defer task.End()
	if id != c.handler.cfg.NodeID {
		return c.fetchFromPeer(ctx, id, into)
	}
	stream := c.handler.newTargetStream(ctx, c.url, func(frame *FrameWriter) error {
		status, body := frame.take()
		task.Release()
		if err := c.reserve(ctx, len(body)); err != nil {
			return err
		}
		return addResponse(ctx, into, status, body)
	})
	task.Yield(ctx)
	c.handler.sendOwnTargets(stream)
	return stream.err
}

// fetchFromPeer limits only silence, because the time for the whole list depends on its length and
// on the load.
func (c *collection) fetchFromPeer(ctx context.Context, id string, into collector) error {
	requestCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(fanout.Timeout, func() { cancel(fanout.ErrSilentNode) })
	header := http.Header{headerTargetMoves: {"1"}, headerTargetShare: {"1"}}
	resp, err := c.handler.cfg.RPC.AskPeer(requestCtx, id, http.MethodGet, "/api/v1"+c.url.Path+"?"+c.url.RawQuery, header, nil)
	silence.Stop()
	if err == nil {
		defer resp.Body.Close()
		resp.Body = fanout.WatchBody(resp.Body, silence)
		err = c.read(ctx, id, resp, into)
	}
	if err != nil {
		return cmp.Or(context.Cause(requestCtx), err)
	}
	return nil
}

func (c *collection) read(ctx context.Context, id string, resp *http.Response, into collector) error {
	responses := frameReader{Response: resp, Reserve: func(size int) error { return c.reserve(ctx, size) }}
	for {
		status, body, err := responses.Next()
		if err != nil || status == 0 {
			return err
		}
		if status == statusShare {
			c.mu.Lock()
			c.shares[id] = body
			c.mu.Unlock()
			continue
		}
		if err := addResponse(ctx, into, status, body); err != nil {
			return err
		}
		cpu.TaskFromContext(ctx).Release()
	}
}

// addResponse passes one response to a collector, once it is the turn of the task in ctx.
func addResponse(ctx context.Context, into collector, status int, body []byte) error {
	if status != http.StatusOK {
		return fanout.ResponseError(status, body)
	}
	cpu.TaskFromContext(ctx).Yield(ctx)
	if !utf8.Valid(body) { // Prometheus does not validate discovered labels.
		body = bytes.ToValidUTF8(body, []byte("\uFFFD"))
	}
	more, err := into.Add(body)
	if err == nil && !more {
		return errCollected
	}
	return err
}
