// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"net/http"
	"time"

	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/internal/targetlist"
)

// headerTargetFrames asks a node for a response of targetlist.ContentType. Only 0.8.0 needs it.
const headerTargetFrames = "X-Deucalion-Target-Frames"

// targetBatchKey is the context key for the v1.TargetRetriever that Prometheus's handlers see.
type targetBatchKey struct{}

var _ v1.TargetRetriever = (*targetlist.Batch)(nil)

// ownTargets serves one of targetRoutes to another node. stock has Prometheus's handlers.
func (a *API) ownTargets(stock http.Handler) http.Handler {
	return http.StripPrefix("/api/v1", a.whenReady(a.inTurns(maxConcurrentPeerRequests, func(w http.ResponseWriter, r *http.Request) {
		// The header goes out first, so that the caller can tell a busy node from a dead one.
		w.Header().Set("Content-Type", targetlist.ContentType)
		w.WriteHeader(http.StatusOK)
		control := http.NewResponseController(w)
		_ = control.SetWriteDeadline(time.Now().Add(listTimeout)) // Fails only without a connection.
		_ = control.Flush()
		var frames targetlist.FrameWriter
		if a.sendTargetFrames(w, r.Clone(r.Context()), stock, &frames) == nil {
			_ = frames.Send(w) // The caller reports a stream that lacks this end.
		}
	})))
}

// sendTargetFrames sends one frame for each batch of this node's targets. It modifies r.
func (a *API) sendTargetFrames(w http.ResponseWriter, r *http.Request, stock http.Handler, frames *targetlist.FrameWriter) error {
	r.Header.Del("Accept-Encoding")
	send := func(targets v1.TargetRetriever) error {
		if err := r.Context().Err(); err != nil {
			return err
		}
		stock.ServeHTTP(frames, r.WithContext(context.WithValue(r.Context(), targetBatchKey{}, targets)))
		return frames.Send(w)
	}
	var batches []*targetlist.Batch
	switch r.URL.Path {
	case "/targets":
		filter, err := targetlist.ParseFilter(r.URL.Query())
		if err != nil {
			return err
		}
		if filter.CountsOnly {
			respond(frames, targetlist.Count(a.cfg.Scraping, filter))
			return frames.Send(w)
		}
		batches = targetlist.Split(a.cfg.Scraping, filter)
	case "/targets/metadata":
		batches = a.splitTargetMetadata(r)
	}
	if batches == nil {
		return send(a.cfg.Scraping)
	}
	for _, batch := range batches {
		if err := send(batch); err != nil {
			return err
		}
	}
	return nil
}

// splitTargetMetadata applies the selector and removes it from r, so that it is not parsed for each
// batch. It returns nil if the selector is invalid, which Prometheus's handler then reports.
func (a *API) splitTargetMetadata(r *http.Request) []*targetlist.Batch {
	params := r.URL.Query()
	allMetrics := params.Get("metric") == ""
	if params.Get("match_target") == "" {
		return targetlist.SplitMetadata(a.cfg.Scraping, nil, allMetrics)
	}
	selector, err := a.cfg.Parser.ParseMetricSelector(params.Get("match_target"))
	if err != nil {
		return nil
	}
	params.Del("match_target")
	r.URL.RawQuery = params.Encode()
	return targetlist.SplitMetadata(a.cfg.Scraping, selector, allMetrics)
}
