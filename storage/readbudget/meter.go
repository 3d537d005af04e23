// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package readbudget

import (
	"context"

	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// Footprint estimates how much memory a caller retains for the series that it selects.
type Footprint struct {
	// Series and Label are the bytes retained per series and per byte of labels.
	Series, Label int64
}

// Memory estimates for the endpoints of package api.
var (
	// SeriesAPIFootprint is the estimate for /api/v1/series, which holds all label sets and their
	// JSON encoding.
	SeriesAPIFootprint = Footprint{Series: 320, Label: 3}
	// FederationFootprint is the estimate for /federate, whose encoder needs a whole metric family
	// at once.
	FederationFootprint = Footprint{Series: 1024, Label: 8}
	// RemoteReadFootprint is the estimate for a non-streaming remote read, which charges its
	// samples itself.
	RemoteReadFootprint = Footprint{Series: 512, Label: 8}
	// StoreAPIFootprint is the estimate for the Thanos Store API, which sorts the series before
	// sending them.
	StoreAPIFootprint = Footprint{Series: 640, Label: 2}
)

// Meter reserves memory for the series that a read selects. It reserves in batches: pending is the
// estimate that has not been reserved yet.
type Meter struct {
	Footprint
	ctx               context.Context
	read              *Read
	pending, reserved int64
}

const (
	minBatchBytes = 64 << 10 // smallest batch of bytes to reserve
	floatBytes    = 16       // size of a float sample: timestamp and value
)

// NewMeter returns a Meter for r. The caller must call r.ReleaseTurn when it is done.
func (r *Read) NewMeter(ctx context.Context) *Meter { return &Meter{ctx: ctx, read: r} }

// Finish reserves the pending estimate and x.
func (m *Meter) Finish(x *Claim) error {
	x.Bytes += m.pending
	defer func() { x.Bytes -= m.pending }()
	return m.read.reserveIncrement(m.ctx, x)
}

// add accounts for one series.
func (m *Meter) add(s storage.Labels) error {
	return m.Charge(m.Series + m.Label*int64(s.Labels().ByteSize()))
}

// Charge adds bytes to the pending estimate, and reserves it once it fills a batch.
func (m *Meter) Charge(bytes int64) error {
	m.pending += bytes
	if m.pending < minBatchBytes+m.reserved/8 {
		return nil
	}
	return m.flush()
}

// SampleBytes returns the in-memory size of the iterator's current sample.
func SampleBytes(it chunkenc.Iterator, t chunkenc.ValueType) int64 {
	if t != chunkenc.ValHistogram && t != chunkenc.ValFloatHistogram {
		return floatBytes
	}
	_, h := it.AtFloatHistogram(nil)
	return floatBytes + int64(h.Size())
}

// flush reserves the pending bytes.
func (m *Meter) flush() error {
	if err := m.read.reserveIncrement(m.ctx, &Claim{Bytes: m.pending}); err != nil {
		return err
	}
	m.reserved += m.pending
	m.pending = 0
	return nil
}
