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

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// Options holds the receiver settings that correspond to Prometheus's flags and feature flags.
type Options struct {
	// Accept lists the accepted remote-write protobuf messages. Others are rejected with 415.
	Accept remoteapi.MessageTypes
	// TypeAndUnitLabels adds the labels __type__ and __unit__, derived from metadata, to series
	// received through version 2 and OTLP.
	TypeAndUnitLabels bool
	// ZeroSamples ingests start timestamps as samples with the value zero, like Prometheus's
	// created-timestamp-zero-ingestion feature. If it is false, no such samples are added.
	ZeroSamples bool
	// EnableRemoteWrite enables the remote-write receiver. It does not affect OTLP.
	EnableRemoteWrite bool
	// EnableOTLP enables the OTLP metrics receiver.
	EnableOTLP bool
	// ConvertDelta converts OTLP delta samples to cumulative ones.
	// NativeDelta stores them unchanged. At most one of them may be set.
	ConvertDelta, NativeDelta bool
	// MaxWaiting is the number of writes that wait for a shared commit at which it starts early. It
	// must be well below the limit on connections. 0 selects the default.
	MaxWaiting int
	// Hold registers a request with crash-loop protection. It returns a function to call when the
	// request has been decoded, or an error if the request is quarantined.
	Hold func(ctx context.Context, text string) (end func(), err error)
}

// Proposer is the part of *replication.Path that commits requests.
type Proposer interface {
	fsm.Proposer
	Leaderless() error
}

// Config holds the dependencies and options of a Handler. Limits that are zero use their defaults.
type Config struct {
	Options
	// FSM provides the batches that requests are decoded into, and Proposer commits them.
	FSM      *fsm.FSM
	Proposer Proposer
	// RPC takes OTLP deltas to the Leader.
	RPC    transport.PeerHTTP
	Leader cluster.LeaderWatcher
	// NodeID is sent in the X-Deucalion-Node header of every response.
	NodeID string
	// Newest returns the limits for timestamps in the future. Samples up to sure are accepted, and
	// samples after never are rejected permanently. In between, the clocks of the nodes disagree,
	// and the whole request fails with 503.
	Newest func() (sure, never time.Time)
	// Translation returns the otlp section of the current configuration.
	Translation func() config.OTLPConfig
	// LookbackDelta is the query lookback delta. OTLP's target_info is repeated at half this
	// interval.
	LookbackDelta time.Duration
	// MaxBodyBytes limits both the compressed and the decompressed size of a request. The default
	// is 32 MiB, as in Prometheus. If it is too low, senders with large batches get 413, which they
	// do not retry. If it is too high, a single request can use that much memory.
	MaxBodyBytes int
	// MaxInFlightBytes limits the memory of all requests that are being read, decoded or committed.
	// Further requests get 503, and a request that exceeds the limit by itself gets 413. The
	// default is 16 times MaxBodyBytes. The memory policy of the FSM may set a lower limit.
	MaxInFlightBytes int64
	// MaxLabelBytes limits the encoded size of one series' label names and values. The default is
	// storage.MaxLabelBytes.
	MaxLabelBytes int
	Logger        *slog.Logger
	Registerer    prometheus.Registerer
}

// commitTimeout limits how long a request waits for each of its log entries.
const commitTimeout = 10 * time.Second

// timeoutProposer applies commitTimeout to each call.
type timeoutProposer struct{ next fsm.Proposer }

func (p timeoutProposer) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	ctx, cancel := fsm.WithProposalTimeout(ctx, p.next, mode, commitTimeout)
	defer cancel()
	return p.next.ProposeWith(ctx, data, mode)
}

func (p timeoutProposer) ReadIndex(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	return p.next.ReadIndex(ctx)
}

// Handler serves /api/v1/write. Its OTLP method returns a handler for OTLP that shares the same
// limits.
type Handler struct {
	cfg      Config
	metrics  *metrics
	log      *rejectionLog
	limiter  *memoryLimiter
	commits  *sharedCommits
	otlp     *otlpHandler
	requests sync.Pool // pool of *request
}

// New returns a Handler and registers its metrics with cfg.Registerer.
func New(cfg Config) *Handler {
	cfg.MaxBodyBytes = cmp.Or(cfg.MaxBodyBytes, 32<<20)
	cfg.MaxInFlightBytes = cmp.Or(cfg.MaxInFlightBytes, 16*int64(cfg.MaxBodyBytes))
	cfg.MaxLabelBytes = cmp.Or(cfg.MaxLabelBytes, storage.MaxLabelBytes)
	h := &Handler{cfg: cfg, metrics: newMetrics(cfg.Registerer), limiter: newMemoryLimiter(cfg.FSM.Memory(), cfg.MaxInFlightBytes)}
	h.log = newRejectionLog(cfg.Logger)
	h.commits = newSharedCommits(cmp.Or(cfg.MaxWaiting, defaultMaxWaiting), h.limiter)
	h.requests.New = func() any {
		req := &request{decoder: decoder{typeAndUnit: cfg.TypeAndUnitLabels, zeroSamples: cfg.ZeroSamples}}
		req.decoder.reserve = func(n int) error { return h.reserve(req, n) }
		return req
	}
	h.otlp = newOTLPHandler(h)
	cfg.RPC.HandlePeers(protocol.OTLPDeltasPath, http.HandlerFunc(h.otlp.serveForwarded))
	return h
}

// ServeHTTP handles a remote-write request. The response status is:
//
//   - 204 if the whole request was committed.
//   - 400 if some samples were rejected and the rest committed, or if the request is malformed and
//     nothing was committed.
//   - 415 if the headers name an unsupported format, or another version than that of the body.
//   - 503 if the request is not known to be committed, or was not committed because of clock skew
//     or because its body did not arrive. The sender should retry.
//
// Rejected exemplars cause a 400 only in version 2, because a version 1 sender need not read the
// written counts, and may conclude that all samples were lost.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set(headerNode, h.cfg.NodeID)
	msg, err := h.negotiate(r)
	if err != nil {
		h.fail(w, r, textResponder(false), http.StatusUnsupportedMediaType, err)
		return
	}
	decode := (*decoder).v1
	if msg == remoteapi.WriteV2MessageType {
		decode = (*decoder).v2
	}
	h.serve(w, r, msg, decode)
}

// serve reads, decodes and commits a request whose message type is known.
func (h *Handler) serve(w http.ResponseWriter, r *http.Request, msg remoteapi.WriteMessageType, decode func(*decoder, []byte) error) {
	req := h.requests.Get().(*request)
	defer h.release(r.Context(), req)
	v2 := msg == remoteapi.WriteV2MessageType
	respond := textResponder(v2)
	if h.refuseWithoutLeader(w, respond) {
		return
	}
	body, err := h.read(req, r)
	if err != nil {
		h.fail(w, r, respond, http.StatusBadRequest, err)
		return
	}
	if err := checkMessageType(body, msg); err != nil {
		h.fail(w, r, respond, http.StatusUnsupportedMediaType, err)
		return
	}
	d := &req.decoder
	batch := h.begin(d)
	defer batch.Release()
	if err := decode(d, body); err != nil {
		h.fail(w, r, respond, http.StatusBadRequest, err)
		return
	}
	req.finishDecoding()
	outcome, err := h.commit(w, r, d, batch)
	switch {
	case err != nil:
		h.fail(w, r, respond, http.StatusServiceUnavailable, err)
	case d.rejected.hasSamples(), v2 && d.rejected.counts[reasonExemplar] > 0:
		text := d.rejected.message(outcome.Floats + outcome.Histograms)
		respond(w, http.StatusBadRequest, text, outcome)
	default:
		respond(w, http.StatusNoContent, "", outcome)
	}
	if err == nil {
		h.metrics.withoutMetadata.Add(float64(d.withoutMetadata))
	}
}

// release frees the request's memory reservation and returns its buffers to the pool.
func (h *Handler) release(ctx context.Context, req *request) {
	if req.needsFlush {
		req.needsFlush = false
		defer h.flush(ctx)
	}
	req.reset()
	h.limiter.release(req, req.reserved)
	h.requests.Put(req)
}

// begin returns a new batch and prepares d to decode into it. The caller must release the batch.
func (h *Handler) begin(d *decoder) batch {
	batch := h.newBatch()
	acceptUpTo, rejectAfter := h.cfg.Newest()
	d.reset(batch, acceptUpTo.UnixMilli(), rejectAfter.UnixMilli(), h.cfg.MaxLabelBytes)
	return batch
}

// commit commits the decoded batch, for any protocol. It adds the samples that the state machine
// rejected to d.rejected, and logs all of d.rejected. After an error, the sender should retry the
// whole request.
func (h *Handler) commit(w http.ResponseWriter, r *http.Request, d *decoder, batch batch) (fsm.Outcome, error) {
	if d.clockSkew {
		return fsm.Outcome{}, errClockSkew
	}
	end := h.commits.begin(r, batch)
	defer end()
	outcome, err := batch.Commit(r.Context(), timeoutProposer{h.cfg.Proposer})
	if err != nil {
		return fsm.Outcome{}, err
	}
	d.rejected.addOutcome(outcome)
	h.metrics.observe(outcome, &d.rejected)
	h.log.samples(r, &d.rejected)
	if outcome.Index > 0 {
		w.Header().Set(headerIndex, strconv.FormatUint(outcome.Index, 10))
	}
	return outcome, nil
}
