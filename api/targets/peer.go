// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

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

var _ v1.TargetRetriever = (*targetBatch)(nil)

// FromContext returns the targets that Prometheus's handlers must list for a request to Config.Stock.
// It returns false for all other requests.
func FromContext(ctx context.Context) (v1.TargetRetriever, bool) {
	targets, ok := ctx.Value(targetBatchKey{}).(v1.TargetRetriever)
	return targets, ok
}

// ServeOwn serves this node's part of one of the Paths to another node.
func (h *Handler) ServeOwn(w http.ResponseWriter, r *http.Request) {
	// The header goes out first, so that the caller can tell a busy node from a dead one.
	w.Header().Set("Content-Type", FrameContentType)
	w.WriteHeader(http.StatusOK)
	control := http.NewResponseController(w)
	_ = control.SetWriteDeadline(time.Now().Add(httpapi.ListTimeout)) // Fails only without a connection.
	_ = control.Flush()
	stream := h.newTargetStream(r.Context(), r.URL, func(frame *FrameWriter) error { return frame.Send(w) })
	start := time.Now()
	h.sendOwnTargets(stream)
	pool, listsTargets := listedPool(r.URL)
	if listsTargets {
		stream.sendShare(h.cfg.Scraper.Share(start, pool))
	}
	if stream.err == nil {
		_ = stream.frames.Send(w) // The caller reports a stream that lacks this end.
	}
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
func (h *Handler) newTargetStream(ctx context.Context, u *url.URL, send func(*FrameWriter) error) *targetStream {
	r := &http.Request{Method: http.MethodGet, URL: &url.URL{Path: u.Path, RawQuery: u.RawQuery}, Header: http.Header{}}
	return &targetStream{r: r.WithContext(ctx), stock: h.cfg.Stock, send: send}
}

// sendBatches sends the response of Prometheus's handler for each batch.
func (s *targetStream) sendBatches(batches []*targetBatch) {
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

func (h *Handler) sendOwnTargets(s *targetStream) {
	switch s.r.URL.Path {
	case "/targets":
		h.sendTargetList(s)
		return
	case "/targets/metadata":
		batches := h.splitTargetMetadata(s.r)
		if batches != nil {
			s.sendBatches(batches)
			return
		}
	}
	s.sendStock(h.cfg.Scraping)
}

func (h *Handler) sendTargetList(s *targetStream) {
	filter, err := parseFilter(s.r.URL.Query())
	if err != nil {
		s.err = err
		return
	}
	send := func(targets *targetBatch) {
		if filter.CountsOnly {
			s.sendData(targetStates(targets, filter))
		} else {
			s.sendBatches(splitTargets(targets, filter))
		}
	}
	// The recent targets are read second, so that they include any that has left in between.
	current := snapshot(h.cfg.Scraping)
	former := formerTargets(current, h.cfg.Scraper.RecentTargets())
	if filter.CountsOnly {
		s.sendData(countTargets(current, filter))
		s.sendData(discoveryErrors(h.cfg.NodeID, h.cfg.Scraper.DiscoveryErrors(), filter))
	}
	send(current)
	if len(former.active) > 0 {
		s.sendData(formerMarker)
		send(former)
	}
}

// splitTargetMetadata applies the selector and removes it from r, so that it is not parsed for each
// batch. It returns nil if the selector is invalid, which Prometheus's handler then reports.
func (h *Handler) splitTargetMetadata(r *http.Request) []*targetBatch {
	params := r.URL.Query()
	allMetrics := params.Get("metric") == ""
	if params.Get("match_target") == "" {
		return splitMetadata(h.cfg.Scraping, nil, allMetrics)
	}
	selector, err := h.cfg.Parser.ParseMetricSelector(params.Get("match_target"))
	if err != nil {
		return nil
	}
	params.Del("match_target")
	r.URL.RawQuery = params.Encode()
	return splitMetadata(h.cfg.Scraping, selector, allMetrics)
}
