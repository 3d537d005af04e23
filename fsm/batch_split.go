// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"iter"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Every node must be able to afford an entry, because a node that runs out of memory meets the same
// entry at its next start. A batch that is too large for that becomes several entries.

const (
	// A scrape or a rule's results may use 1/memoryDivisor of this node's memory as one entry, and
	// 1/seriesLimitDivisor of the bytes of series that the smallest node can hold. Both leave room for
	// a float of every series.
	memoryDivisor      = 16
	seriesLimitDivisor = 8
	// encodedDivisor limits the encoding in turn, because it exists once for each follower and each
	// remote-write endpoint.
	encodedDivisor = 2
)

// maxSampleBytes returns the decoded size up to which the samples of e stay in one entry. A client
// can send smaller requests, whereas the size of a scrape or of a rule's results is given.
func (f *FSM) maxSampleBytes(e *entry.Append) int64 {
	if e.Claim.Slot.Target == 0 && e.Claim.Owner == "" {
		return entry.MaxDecodedBytes
	}
	limit := f.Memory().Limit() / memoryDivisor
	seriesBytes := f.SeriesLimit().Bytes
	if seriesBytes > 0 {
		limit = min(limit, seriesBytes/seriesLimitDivisor)
	}
	return max(limit, entry.MaxDecodedBytes)
}

// encodeWhole returns the encoding of e, or false if e is too large for one entry.
func (b *Batch) encodeWhole(e *entry.Append) (data []byte, ok bool) {
	if e.AnnotationBytes() > entry.PartBytes {
		return nil, false
	}
	size := int64(e.SampleBytes())
	if size <= entry.MaxDecodedBytes {
		return e.Encode(), true
	}
	limit := b.f.maxSampleBytes(e)
	if size > limit {
		return nil, false
	}
	data = e.Encode()
	maxEncoded := min(max(limit/encodedDivisor, entry.MaxDecodedBytes), entry.MaxBytes)
	if int64(len(data)) > maxEncoded {
		return nil, false
	}
	return data, true
}

// commitParts commits e as several entries. Its samples stay together if they fit without the rest.
// Metadata comes first, because remote write sends it with the samples. Exemplars come last, because
// they need their series.
func (b *Batch) commitParts(ctx context.Context, p Proposer, e *entry.Append, round int) error {
	commitEach := func(parts iter.Seq[*entry.Append]) error {
		for part := range parts {
			b.normalise(part)
			if err := b.commitEncoded(ctx, p, part, part.Encode(), round); err != nil {
				return err
			}
		}
		return nil
	}
	err := commitEach(e.MetadataParts())
	if err != nil {
		return err
	}
	ids, samples := b.seriesIDs(e), e.WithoutAnnotations()
	data, ok := b.encodeWhole(samples)
	switch {
	case samples.IsEmpty():
	case ok:
		err = b.commitEncoded(ctx, p, samples, data, round)
	default:
		err = commitEach(e.SampleParts(ids))
	}
	if err != nil {
		return err
	}
	return commitEach(e.ExemplarParts(ids))
}

// seriesIDs looks for the new series of e in this node's series table.
func (b *Batch) seriesIDs(e *entry.Append) entry.SeriesIDs {
	ids := make([]uint64, len(e.Series))
	return func(index chunks.HeadSeriesRef) uint64 {
		if ids[index] != 0 {
			return ids[index]
		}
		s := b.f.replicated.table.Load().ByLabels(e.Series[index].Labels)
		if s == nil {
			return 0
		}
		ids[index] = s.ID
		b.defined = append(b.defined, record.RefSeries{Ref: chunks.HeadSeriesRef(s.ID), Labels: s.Labels})
		return s.ID
	}
}
