// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"strconv"
	"sync"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/util/memory"
	"github.com/deucaliondb/deucalion/storage"
)

// Options are Prometheus's flags and features for its receivers.
type Options struct {
	// Accept lists the protobuf messages of remote write that are taken; others get 415.
	Accept remoteapi.MessageTypes
	// TypeAndUnitLabels gives series of version 2 and of OTLP the labels __type__ and __unit__ by their metadata.
	TypeAndUnitLabels bool
	// ZeroSamples makes start timestamps into samples with the value zero, as the feature
	// created-timestamp-zero-ingestion of Prometheus does. Otherwise they are ignored.
	ZeroSamples bool
	// EnableOTLP opens the receiver of OTLP metrics.
	EnableOTLP bool
	// ConvertDelta sums up delta samples of OTLP in the memory of this node; NativeDelta stores them as they come. Not both.
	ConvertDelta, NativeDelta bool
	// Hold notes that a request begins, and returns what notes its end, or the reason why it must not begin now. May be nil.
	Hold func(ctx context.Context, text string) (end func(), err error)
}

// Config is what a Handler needs. The limits have defaults.
type Config struct {
	Options
	// FSM has the batches in which requests are collected, and Proposer commits them.
	FSM      *fsm.FSM
	Proposer fsm.Proposer
	// NodeID is told in each answer.
	NodeID string
	// Newest bounds the timestamps of samples: those after never are refused for good; one between sure and never, about
	// which the clocks of the cluster disagree, makes the request be answered with 503.
	Newest func() (sure, never time.Time)
	// Translation is the otlp section of the configuration in force.
	Translation func() config.OTLPConfig
	// LookbackDelta is how old a sample may be that queries use. target_info of OTLP is repeated twice as often.
	LookbackDelta time.Duration
	// MaxBodyBytes bounds a request, compressed and decoded. Default 32 MiB, as Prometheus. Too low, and senders
	// with large shards get 413, which they do not retry; too high, and one request can take that much memory.
	MaxBodyBytes int
	// MaxInFlightBytes bounds the memory of all requests that are being read, decoded or committed; what comes on top
	// gets 503, and 413 if one request takes more than that alone. Default 16 times MaxBodyBytes, and less on a small node. There
	// is less at times when other things need the memory, see room.
	MaxInFlightBytes int64
	// MaxLabelBytes bounds names and values of one series together, as they stand on the wire. Default storage.MaxLabelBytes.
	MaxLabelBytes int
	Logger        *slog.Logger
	Registerer    prometheus.Registerer
}

// commitTimeout bounds how long a request waits to be committed.
const commitTimeout = 10 * time.Second

// Handler is the http.Handler of /api/v1/write, and OTLP returns another one with the same limits.
type Handler struct {
	cfg      Config
	metrics  *metrics
	room     room
	requests sync.Pool // of *request
}

// New returns a Handler. It registers its metrics with cfg.Registerer.
func New(cfg Config) *Handler {
	cfg.MaxBodyBytes = cmp.Or(cfg.MaxBodyBytes, 32<<20)
	cfg.MaxInFlightBytes = cmp.Or(cfg.MaxInFlightBytes, memory.Share(requestPart, 16*int64(cfg.MaxBodyBytes)))
	cfg.MaxLabelBytes = cmp.Or(cfg.MaxLabelBytes, storage.MaxLabelBytes)
	h := &Handler{cfg: cfg, metrics: newMetrics(cfg.Registerer)}
	h.room.most = cfg.MaxInFlightBytes
	h.room.now.Store(h.room.most)
	h.requests.New = func() any {
		req := &request{decoder: decoder{typeAndUnit: cfg.TypeAndUnitLabels, starts: cfg.ZeroSamples}}
		req.decoder.take = func(n int) error { return h.take(req, n) }
		return req
	}
	return h
}

// ServeHTTP answers 204 if all of the request is committed, 400 if a part of it was refused and the rest committed
// (or if it does not decode, and nothing was), and 503 if it is not known to be committed, or if
// the clocks disagree about it and nothing was, so that the sender retries. Exemplars that are refused make a
// difference in version 2 only: a sender of version 1 would take the 400 for the loss of all samples.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(headerNode, h.cfg.NodeID)
	msg, err := h.negotiate(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusUnsupportedMediaType)
		return
	}
	req := h.requests.Get().(*request)
	defer h.giveBack(req)
	v2 := msg == remoteapi.WriteV2MessageType
	reply := textReply(v2)
	body, err := h.read(req, r)
	if err != nil {
		h.fail(w, reply, http.StatusBadRequest, err)
		return
	}
	d := &req.decoder
	batch := h.begin(d)
	defer batch.Release()
	decode := d.v1
	if v2 {
		decode = d.v2
	}
	if err := decode(body); err != nil {
		h.fail(w, reply, http.StatusBadRequest, err)
		return
	}
	req.over()
	outcome, err := h.commit(w, r, d, batch)
	switch {
	case err != nil:
		h.fail(w, reply, http.StatusServiceUnavailable, err)
	case d.refused.samples(), v2 && d.refused.counts[reasonExemplar] > 0:
		text := d.refused.message(outcome.Floats + outcome.Histograms)
		h.cfg.Logger.Debug("Remote write: samples refused", "reasons", text)
		reply(w, http.StatusBadRequest, text, outcome)
	default:
		reply(w, http.StatusNoContent, "", outcome)
	}
	if err == nil {
		h.metrics.bare.Add(float64(d.bare))
	}
}

// giveBack returns the buffers of a request.
func (h *Handler) giveBack(req *request) {
	req.reset()
	h.room.give(req, req.held)
	h.requests.Put(req)
}

// begin makes d ready to fill the batch that it returns. The caller releases the batch.
func (h *Handler) begin(d *decoder) batch {
	batch := h.newBatch()
	sure, never := h.cfg.Newest()
	d.reset(batch, sure.UnixMilli(), never.UnixMilli(), h.cfg.MaxLabelBytes)
	return batch
}

// commit is the one way of all protocols into the log: it commits what d has put into batch, and adds to d.refused what
// the log refuses. After an error, the whole request should come again.
func (h *Handler) commit(w http.ResponseWriter, r *http.Request, d *decoder, batch batch) (fsm.Outcome, error) {
	if d.disputed {
		return fsm.Outcome{}, errDisputed
	}
	ctx, cancel := context.WithTimeout(r.Context(), commitTimeout)
	defer cancel()
	outcome, err := batch.Commit(ctx, h.cfg.Proposer)
	if err != nil {
		return fsm.Outcome{}, err
	}
	d.refused.addOutcome(outcome)
	h.metrics.observe(outcome, &d.refused)
	if outcome.Index > 0 {
		w.Header().Set(headerIndex, strconv.FormatUint(outcome.Index, 10))
	}
	return outcome, nil
}
