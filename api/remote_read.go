// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

const remoteReadRoute = "/api/v1/read"

// RemoteReadLimits holds the values of Prometheus's storage.remote.read-* flags. For Samples and
// Concurrency, 0 means no limit.
type RemoteReadLimits struct {
	Samples, Concurrency, BytesInFrame int
}

// remoteRead serves /api/v1/read. Prometheus's handler holds a response of samples in a form that
// takes three times the memory of its encoding, and lets slow senders occupy its slots.
type remoteRead struct {
	limits    RemoteReadLimits
	admission *admission
	logger    *slog.Logger
	source    storage.SampleAndChunkQueryable
	slots     chan struct{}
	frames    sync.Pool
	queries   prometheus.Gauge
	slotWait  prometheus.Histogram
}

func (a *API) newRemoteRead() http.HandlerFunc {
	exact, with := a.cfg.Usage.Queryable(a.cfg.Exact), promauto.With(a.cfg.Registerer)
	h := &remoteRead{
		limits:    a.cfg.RemoteRead,
		admission: a.admission,
		logger:    a.logger,
		source: externalLabelsQueryable{struct {
			storage.Queryable
			storage.ChunkQueryable // not metered, because chunks are streamed
		}{a.cfg.Budget.Charge(exact, readbudget.RemoteReadFootprint), exact}, a.externalLabels, true},
		slots: make(chan struct{}, cmp.Or(a.cfg.RemoteRead.Concurrency, math.MaxInt32)),
		queries: with.NewGauge(prometheus.GaugeOpts{
			Name: "prometheus_remote_read_handler_queries",
			Help: "The current number of remote read queries that are either in execution or queued on the handler.",
		}),
		slotWait: with.NewHistogram(prometheus.HistogramOpts{
			Name:                            "prometheus_remote_read_handler_gate_wait_duration_seconds",
			Help:                            "How long a remote read request spent waiting for the concurrency gate, including requests canceled while waiting.",
			NativeHistogramBucketFactor:     1.1,
			NativeHistogramMaxBucketNumber:  100,
			NativeHistogramMinResetDuration: time.Hour,
		}),
	}
	return h.serve
}

func (h *remoteRead) serve(w http.ResponseWriter, r *http.Request) {
	request, err := decodeReadRequest(r)
	if err != nil {
		respondPlainError(w, err)
		return
	}
	selectors, err := remoteReadSelectors(request)
	if err != nil {
		respondPlainError(w, httpapi.BadData(err))
		return
	}
	h.admission.wrap(remoteReadRoute, func(*http.Request) string { return selectors }, func(w http.ResponseWriter, r *http.Request) {
		if err := h.respond(w, r, request); err != nil {
			classified, _ := errors.AsType[httpapi.Error](err)
			http.Error(w, err.Error(), cmp.Or(classified.Code, http.StatusInternalServerError))
		}
	})(w, r)
}

// respond returns an error only if it has not begun the response.
func (h *remoteRead) respond(w http.ResponseWriter, r *http.Request, request *prompb.ReadRequest) error {
	began := time.Now()
	dequeue := readbudget.FromContext(r.Context()).QueueBehind(remoteReadRoute)
	err := querystats.TakeSlot(r.Context(), h.slots)
	dequeue()
	h.slotWait.Observe(time.Since(began).Seconds())
	if err != nil {
		return err
	}
	defer func() { <-h.slots }()
	h.queries.Inc()
	defer h.queries.Dec()
	responseType, err := remote.NegotiateResponseType(request.AcceptedResponseTypes)
	if err != nil {
		return httpapi.BadData(err)
	}
	if responseType == prompb.ReadRequest_STREAMED_XOR_CHUNKS {
		return h.respondWithChunks(w, r, request.Queries)
	}
	return h.respondWithSamples(r.Context(), w, request.Queries)
}

func (h *remoteRead) respondWithChunks(w http.ResponseWriter, r *http.Request, queries []*prompb.Query) error {
	w.Header().Set("Content-Type", "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse")
	out := &frameBuffer{ctx: r.Context(), buffer: bufio.NewWriterSize(w, 32<<10)}
	frames := remote.NewChunkedWriter(out, out)
	for i, q := range queries {
		err := h.streamChunks(r, frames, i, q)
		if err != nil && out.started { // Otherwise the client would take the stream for complete.
			h.logger.Error("Error streaming remote read response", "err", err, "query_index", i)
			panic(http.ErrAbortHandler)
		}
		if err != nil {
			return err
		}
	}
	_ = out.buffer.Flush() // It fails only if the client is gone.
	return nil
}

func (h *remoteRead) streamChunks(r *http.Request, frames io.Writer, index int, q *prompb.Query) error {
	matchers, err := remote.FromLabelMatchers(q.Matchers)
	if err != nil {
		return err
	}
	source, err := h.source.ChunkQuerier(q.StartTimestampMs, q.EndTimestampMs)
	if err != nil {
		return err
	}
	defer source.Close()
	compatible := querier.CompatibleChunks(source, func(context.Context) bool { return !supportsStartTimestamps(r.UserAgent()) })
	set := compatible.Select(seriesutil.WithFlags(r.Context(), seriesutil.StoredChunks), true, readHints(q.Hints), matchers...)
	warnings, err := remote.StreamChunkedReadResponses(frames, int64(index), set, nil, h.limits.BytesInFrame, &h.frames)
	h.logWarnings(warnings)
	return err
}

func (h *remoteRead) logWarnings(warnings annotations.Annotations) {
	for _, warning := range warnings {
		h.logger.Warn("Warnings on remote read query", "err", warning)
	}
}

func readHints(h *prompb.ReadHints) *storage.SelectHints {
	if h == nil {
		return nil
	}
	return &storage.SelectHints{Start: h.StartMs, End: h.EndMs, Step: h.StepMs, Func: h.Func, Grouping: h.Grouping, Range: h.RangeMs, By: h.By}
}

// frameBuffer joins frames, because a system call for each costs more than reading its chunks.
type frameBuffer struct {
	ctx     context.Context
	buffer  *bufio.Writer
	started bool
}

func (b *frameBuffer) Write(p []byte) (int, error) {
	if b.ctx.Err() != nil { // Local storage does not check ctx between series.
		return 0, context.Cause(b.ctx)
	}
	b.started = true
	return b.buffer.Write(p)
}

func (*frameBuffer) Flush() {}

// supportsStartTimestamps reports whether the client can decode chunks with start timestamps. This
// is true for Prometheus 3.14 and later, and for Deucalion, which identifies itself as Prometheus
// version 0.
func supportsStartTimestamps(userAgent string) bool {
	var major, minor int
	_, err := fmt.Sscanf(userAgent, "Prometheus/%d.%d", &major, &minor)
	return err == nil && (major == 0 || major > 3 || major == 3 && minor >= 14)
}
