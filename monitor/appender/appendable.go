// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package appender implements Prometheus's storage.AppendableV2 on top of the Raft log. Scrapes and
// rule evaluations write their samples through it.
package appender

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/logging"
	own "github.com/deucaliondb/deucalion/storage"
)

// Options configures an Appendable.
type Options struct {
	// FSM is this node's state machine, and Proposer submits entries to the Raft log.
	FSM      *fsm.FSM
	Proposer fsm.Proposer
	// Clock limits the timestamps that are accepted.
	Clock Clock
	// ZeroSamples ingests start timestamps as samples with the value zero, like Prometheus's
	// feature created-timestamp-zero-ingestion.
	ZeroSamples bool
	// Timeout limits how long a commit waits for each of its log entries; see
	// fsm.WithProposalTimeout. The default is 10 seconds.
	Timeout    time.Duration
	Logger     *slog.Logger // If nil, nothing is logged.
	Registerer prometheus.Registerer
}

// Clock is the part of the cluster's clock that this package uses.
type Clock interface {
	// OwnTimes returns the range of valid timestamps for samples that this node produces itself. A
	// zero oldest means that there is no lower bound.
	OwnTimes() (oldest, newest time.Time)
}

// Appendable writes the samples of scrapes and rules to the Raft log.
//
// A commit succeeds once the samples are durable on a quorum of nodes and have been applied. If it
// fails, the samples may or may not have been stored, and it is safe to send them again.
//
// An Appendable is safe for concurrent use, but its appenders are not.
type Appendable struct {
	opts       Options
	rejected   *prometheus.CounterVec
	logLimiter *logging.Limiter
}

// New returns an Appendable and registers its metrics with o.Registerer.
func New(o Options) *Appendable {
	if o.Timeout <= 0 {
		o.Timeout = 10 * time.Second
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	a := &Appendable{opts: o, logLimiter: &logging.Limiter{}, rejected: promauto.With(o.Registerer).NewCounterVec(prometheus.CounterOpts{
		Name: "deucalion_appender_refused_samples_total",
		Help: "Samples from scrapes and rules that were rejected, by reason.",
	}, []string{"reason"})}
	// Export every series from the start, so that increase() sees the first rejection.
	for _, r := range fsm.RejectionReasons {
		a.CountRejected(r, 0)
	}
	return a
}

// AppenderV2 implements storage.AppendableV2. Canceling ctx aborts the appender's Commit.
func (a *Appendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	return a.AppenderWithFallback(ctx, context.Background(), nil)
}

// AppenderWithFallback is like AppenderV2, but canceling abort also aborts Commit. If the commit of
// a scrape fails, it passes the samples to fallback, and succeeds if fallback has stored them.
func (a *Appendable) AppenderWithFallback(
	ctx, abort context.Context, fallback func(iter.Seq2[labels.Labels, own.Sample]) (stored bool),
) storage.AppenderV2 {
	b := &appender{
		appendable: a, ctx: ctx, abort: abort, fallback: fallback,
		oldest: math.MinInt64, newest: math.MaxInt64, returned: map[fsm.Reason]int{},
	}
	claim := ParamsOf(ctx).Claim
	b.fromRule, b.fromScrape = claim.Owner != "", claim.Slot.Target != 0
	oldest, newest := a.opts.Clock.OwnTimes()
	b.newest = newest.UnixMilli()
	if !oldest.IsZero() {
		b.oldest = oldest.UnixMilli()
	}
	return b
}

// CountRejected adds n to the number of samples that were rejected for reason r.
func (a *Appendable) CountRejected(r fsm.Reason, n int) {
	a.rejected.WithLabelValues(r.String()).Add(float64(n))
}

const diskFullRetryDelay = time.Second

// timeoutProposer applies the timeout to each call. A scrape of many new series needs dozens of
// entries in sequence, and must not fail while it is making progress.
type timeoutProposer struct {
	*Appendable
	round entry.Writer // See Params.Round.
}

func (p timeoutProposer) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	mode.Writer = p.round
	ctx, cancel := fsm.WithProposalTimeout(ctx, p.opts.Proposer, mode, p.opts.Timeout)
	defer cancel()
	for {
		result, err := p.opts.Proposer.ProposeWith(ctx, data, mode)
		if !errors.Is(err, durable.ErrDiskFull) {
			return result, err
		}
		// As without a leader, the samples wait until the cluster recovers or island mode takes them.
		select {
		case <-ctx.Done():
			return result, err
		case <-time.After(diskFullRetryDelay):
		}
	}
}

func (p timeoutProposer) ReadIndex(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, p.opts.Timeout)
	defer cancel()
	return p.opts.Proposer.ReadIndex(ctx)
}

var _ kv.Writer = (*Appendable)(nil)

// Put writes changes to the replicated key-value store, with term as the fencing term. It uses the
// same proposer and timeout as a commit of samples.
func (a *Appendable) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return a.PutWith(ctx, term, changes, entry.Mode{})
}

// PutWith is like Put, with a choice of queues.
func (a *Appendable) PutWith(ctx context.Context, term uint64, changes kv.Changes, mode entry.Mode) error {
	return fsm.KVWriter{Proposer: a.opts.Proposer, Timeout: a.opts.Timeout, Mode: mode}.Put(ctx, term, changes)
}
