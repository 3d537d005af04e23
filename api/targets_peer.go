// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"time"

	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/api/httpapi"
)

// 0.9.0 sends its share, and the targets that have just left it, only if a request has these headers.
const (
	headerTargetShare = "X-Deucalion-Target-Share"
	headerTargetMoves = "X-Deucalion-Target-Moves"
)

// targetBatchKey is the context key for the v1.TargetRetriever that Prometheus's handlers see.
type targetBatchKey struct{}

var _ v1.TargetRetriever = (*TargetBatch)(nil)

// ownTargets serves one of targetRoutes to another node.
func (a *API) ownTargets() http.Handler {
	return http.StripPrefix("/api/v1", a.gate.WhenReady(a.scheduler.InTurns(maxConcurrentPeerRequests, func(w http.ResponseWriter, r *http.Request) {
		// The header goes out first, so that the caller can tell a busy node from a dead one.
		w.Header().Set("Content-Type", FrameContentType)
		w.WriteHeader(http.StatusOK)
		control := http.NewResponseController(w)
		_ = control.SetWriteDeadline(time.Now().Add(httpapi.ListTimeout)) // Fails only without a connection.
		_ = control.Flush()
		stream := a.newTargetStream(r.Context(), r.URL, func(frame *FrameWriter) error { return frame.Send(w) })
		start := time.Now()
		a.sendOwnTargets(stream)
		pool, listsTargets := listedPool(r.URL)
		if listsTargets {
			stream.sendShare(a.cfg.Scraper.Share(start, pool))
		}
		if stream.err == nil {
			_ = stream.frames.Send(w) // The caller reports a stream that lacks this end.
		}
	})))
}

// targetStream sends the frames of one response. After an error, it sends nothing.
type targetStream struct {
	r      *http.Request
	stock  http.Handler
	frames FrameWriter
	send   func(*FrameWriter) error
	err    error
}

// newTargetStream drops the headers of the request, so that Prometheus's handlers write plain JSON.
func (a *API) newTargetStream(ctx context.Context, u *url.URL, send func(*FrameWriter) error) *targetStream {
	r := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: u.Path, RawQuery: u.RawQuery}, Header: http.Header{}}
	return &targetStream{r: r.WithContext(ctx), stock: a.local, send: send}
}

// sendBatches sends the response of Prometheus's handler for each batch.
func (s *targetStream) sendBatches(batches []*TargetBatch) {
	for _, batch := range batches {
		s.sendStock(batch)
	}
}

func (s *targetStream) sendStock(targets v1.TargetRetriever) {
	s.err = cmp.Or(s.err, s.r.Context().Err())
	if s.err == nil {
		s.stock.ServeHTTP(&s.frames, s.r.WithContext(context.WithValue(s.r.Context(), targetBatchKey{}, targets)))
		s.err = s.send(&s.frames)
	}
}

func (s *targetStream) sendData(data any) {
	if s.err == nil {
		httpapi.Respond(&s.frames, data)
		s.err = s.send(&s.frames)
	}
}

func (s *targetStream) sendShare(share []byte) {
	if s.err == nil {
		s.frames.status, s.frames.body = statusShare, share
		s.err = s.send(&s.frames)
	}
}

func (a *API) sendOwnTargets(s *targetStream) {
	switch s.r.URL.Path {
	case "/targets":
		a.sendTargetList(s)
		return
	case "/targets/metadata":
		batches := a.splitTargetMetadata(s.r)
		if batches != nil {
			s.sendBatches(batches)
			return
		}
	}
	s.sendStock(a.cfg.Scraping)
}

func (a *API) sendTargetList(s *targetStream) {
	filter, err := ParseTargetFilter(s.r.URL.Query())
	if err != nil {
		s.err = err
		return
	}
	send := func(targets *TargetBatch) {
		if filter.CountsOnly {
			s.sendData(TargetStates(targets, filter))
		} else {
			s.sendBatches(SplitTargets(targets, filter))
		}
	}
	// The recent targets are read second, so that they include any that has left in between.
	current := TargetSnapshot(a.cfg.Scraping)
	former := FormerTargets(current, a.cfg.Scraper.RecentTargets())
	if filter.CountsOnly {
		s.sendData(CountTargets(current, filter))
		s.sendData(DiscoveryErrors(a.id, a.cfg.Scraper.DiscoveryErrors(), filter))
	}
	send(current)
	if len(former.active) > 0 {
		s.sendData(FormerMarker)
		send(former)
	}
}

// splitTargetMetadata applies the selector and removes it from r, so that it is not parsed for each
// batch. It returns nil if the selector is invalid, which Prometheus's handler then reports.
func (a *API) splitTargetMetadata(r *http.Request) []*TargetBatch {
	params := r.URL.Query()
	allMetrics := params.Get("metric") == ""
	if params.Get("match_target") == "" {
		return SplitTargetMetadata(a.cfg.Scraping, nil, allMetrics)
	}
	selector, err := a.cfg.Parser.ParseMetricSelector(params.Get("match_target"))
	if err != nil {
		return nil
	}
	params.Del("match_target")
	r.URL.RawQuery = params.Encode()
	return SplitTargetMetadata(a.cfg.Scraping, selector, allMetrics)
}
