// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"time"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/prometheus/tsdb/chunks"
	walrecord "github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// The cluster stores out-of-order samples, but an endpoint may not. Most endpoints still store the
// rest of the request, if necessary after a resend (resend.go). Prometheus 2 does not, and nothing
// but a rejection identifies it. So a feed first sends late samples in requests of their own, as a
// trial. It then either drops late samples or sends them with the others, until the next trial.

// lateTrialInterval is how long the result of a trial holds. Trials must be rare, because each
// drains the queue twice.
const lateTrialInterval = 5 * time.Minute

// newestSamples holds the newest timestamp that a feed has read for each series.
type newestSamples map[chunks.HeadSeriesRef]int64

// takeLate records the samples in s, and moves the late ones from s to the result. It removes those
// that repeat the newest sample of their series, as a client's retry does.
func (n newestSamples) takeLate(s *entry.Samples) (late entry.Samples) {
	s.Floats, late.Floats = splitLate(n, s.Floats, floatKey)
	for i := range s.Histograms {
		s.Histograms[i], late.Histograms[i] = splitLate(n, s.Histograms[i], histogramKey)
		s.FloatHistograms[i], late.FloatHistograms[i] = splitLate(n, s.FloatHistograms[i], floatHistogramKey)
	}
	return late
}

func floatKey(x walrecord.RefSample) (chunks.HeadSeriesRef, int64) { return x.Ref, x.T }

func histogramKey(x walrecord.RefHistogramSample) (chunks.HeadSeriesRef, int64) { return x.Ref, x.T }

func floatHistogramKey(x walrecord.RefFloatHistogramSample) (chunks.HeadSeriesRef, int64) {
	return x.Ref, x.T
}

// splitLate does the work of takeLate for one type of sample. inOrder overwrites all.
func splitLate[T any](n newestSamples, all []T, key func(T) (chunks.HeadSeriesRef, int64)) (inOrder, late []T) {
	inOrder = all[:0]
	for _, x := range all {
		ref, t := key(x)
		newest, seen := n[ref]
		switch {
		case !seen || t > newest:
			n[ref] = t
			inOrder = append(inOrder, x)
		case t < newest:
			late = append(late, x)
		}
	}
	return inOrder, late
}

// only returns the timestamps of the given series.
func (n newestSamples) only(series []walrecord.RefSeries) newestSamples {
	kept := newestSamples{}
	for _, s := range series {
		if t, ok := n[s.Ref]; ok {
			kept[s.Ref] = t
		}
	}
	return kept
}

// enqueue is like queue.append, but keeps each series in order, and late samples from failing the
// requests of the others.
func (f *feed) enqueue(ctx context.Context, added *fsm.Added) bool {
	parts := splitAtTypeChanges(&added.Samples)
	if parts == nil {
		return f.enqueuePart(ctx, added)
	}
	accepted := f.queue.append(&fsm.Added{Series: added.Series, Metadata: added.Metadata})
	for _, part := range parts {
		accepted = accepted && f.enqueuePart(ctx, &fsm.Added{Samples: part})
	}
	return accepted
}

// enqueuePart enqueues samples that have one type per series.
func (f *feed) enqueuePart(ctx context.Context, added *fsm.Added) bool {
	late := &fsm.Added{Samples: f.newest.takeLate(&added.Samples)}
	count := late.Len()
	accepted := f.queue.append(added)
	if !accepted || count == 0 {
		return accepted
	}
	f.queue.client.hasLate.Store(true)
	switch {
	case f.endpoint.config.ProtobufMessage != remoteapi.WriteV1MessageType, f.sender.resender.supported.Load():
		return f.queue.append(late)
	case f.sender.resender.lostRequestWithin(lateTrialInterval):
		f.dropLate(count)
		return true
	case time.Since(f.lastTrial) < lateTrialInterval:
		return f.queue.append(late)
	}
	f.lastTrial = time.Now()  // Before a refusal, so that this expires first.
	_, _ = f.queue.drain(ctx) // It fails only once the feed stops.
	accepted = ctx.Err() == nil && f.queue.append(late)
	_, _ = f.queue.drain(ctx)
	return accepted
}

func (f *feed) dropLate(count int) {
	f.shipper.metrics.dropped.WithLabelValues(f.endpoint.name).Add(float64(count))
	if f.sender.limiter.Allow("late") {
		f.shipper.opts.Logger.Warn("Dropped out-of-order samples because the remote-write endpoint rejects whole requests for them; "+
			"give the endpoint an out-of-order window", "remote_name", f.endpoint.name, "count", count)
	}
}
