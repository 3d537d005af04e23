// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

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

// advance records a sample, and reports whether it is older than an earlier one of its series.
func (n newestSamples) advance(ref chunks.HeadSeriesRef, t int64) (isLate bool) {
	newest, seen := n[ref]
	if seen && t < newest {
		return true
	}
	n[ref] = t
	return false
}

// takeLate records the samples in s, and moves the late ones from s to the result.
func (n newestSamples) takeLate(s *entry.Samples) (late entry.Samples, count int) {
	s.Floats, late.Floats = partition(s.Floats, func(x walrecord.RefSample) bool { return n.advance(x.Ref, x.T) })
	count = len(late.Floats)
	for i := range s.Histograms {
		s.Histograms[i], late.Histograms[i] = partition(s.Histograms[i],
			func(x walrecord.RefHistogramSample) bool { return n.advance(x.Ref, x.T) })
		s.FloatHistograms[i], late.FloatHistograms[i] = partition(s.FloatHistograms[i],
			func(x walrecord.RefFloatHistogramSample) bool { return n.advance(x.Ref, x.T) })
		count += len(late.Histograms[i]) + len(late.FloatHistograms[i])
	}
	return late, count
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

// partition splits all into the elements that match and the others, which overwrite all.
func partition[T any](all []T, match func(T) bool) (others, matching []T) {
	others = all[:0]
	for _, x := range all {
		if match(x) {
			matching = append(matching, x)
		} else {
			others = append(others, x)
		}
	}
	return others, matching
}

// enqueue is like queue.append, but keeps late samples from failing the requests of the others.
func (f *feed) enqueue(ctx context.Context, added *fsm.Added) bool {
	if f.endpoint.config.ProtobufMessage != remoteapi.WriteV1MessageType || f.sender.resender.supported.Load() {
		return f.queue.append(added)
	}
	samples, count := f.newest.takeLate(&added.Samples)
	accepted := f.queue.append(added)
	if !accepted || count == 0 {
		return accepted
	}
	late := &fsm.Added{Samples: samples}
	switch {
	case f.sender.resender.lostRequestWithin(lateTrialInterval):
		f.dropLate(count)
		return true
	case time.Since(f.lastTrial) < lateTrialInterval:
		return f.queue.append(late)
	}
	_, _ = f.queue.drain(ctx) // It fails only once the feed stops.
	accepted = ctx.Err() == nil && f.queue.append(late)
	_, _ = f.queue.drain(ctx)
	f.lastTrial = time.Now()
	return accepted
}

func (f *feed) dropLate(count int) {
	f.shipper.metrics.dropped.WithLabelValues(f.endpoint.name).Add(float64(count))
	if f.sender.limiter.Allow("late") {
		f.shipper.opts.Logger.Warn("Dropped out-of-order samples because the remote-write endpoint rejects whole requests for them; "+
			"give the endpoint an out-of-order window", "remote_name", f.endpoint.name, "count", count)
	}
}
