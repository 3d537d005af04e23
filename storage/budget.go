// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"math"
	"sync/atomic"

	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/storage/memtable"
)

// This file divides the allowance of memory.Samples among the memtables. Half of it is for the
// active memtable, and half for the one that is being flushed.

const (
	// The cost of a flush mostly depends on the number of series. However small the allowance is, a
	// memtable is therefore not full before it holds minFreezeBytesPerSeries beyond the fixed cost
	// of each series, and minFreezeBytes in total. That guarantees progress, and prevents a flood of
	// tiny blocks.
	minFreezeBytesPerSeries = 48
	minFreezeBytes          = 1 << 20

	// unlimitedFreezeSamples bounds a memtable if no memory limit is known. It must not apply
	// otherwise, because it leaves ten million series only 13 samples each per flush.
	unlimitedFreezeSamples = 128 << 20

	// appenderDivisor sets the part of a full memtable that histogram appenders may use.
	appenderDivisor = 2
)

// charge is the memory of a memtable by consumer, in the order of sampleConsumers.
type charge [len(sampleConsumers)]int64

var sampleConsumers = [...]memory.Consumer{memory.Samples, memory.OutOfOrder, memory.Histograms}

func (c charge) total() int64 { return c[0] + c[1] + c[2] }

// ledger sums up the charges of all memtables that are still referenced. That includes flushed
// memtables that a query or a snapshot pins. Safe for concurrent use.
type ledger [len(sampleConsumers)]atomic.Int64

func (l *ledger) register(p *memory.Policy) {
	for i, c := range sampleConsumers {
		// A series that changes its type can move a few bytes between consumers.
		p.Track(c, func() int64 { return max(0, l[i].Load()) })
	}
}

func (l *ledger) total() int64 { return l[0].Load() + l[1].Load() + l[2].Load() }

// setCharge replaces the memtable's charge. Must be called by the memtable's writer, or after the
// last reference is gone.
func (m *memtableTier) setCharge(c charge) {
	for i := range c {
		if d := c[i] - m.charge[i]; d != 0 {
			m.store.ledger[i].Add(d)
		}
	}
	m.charge = c
}

// updateCharge charges the samples of the memtable, and those of its series that the caller does
// not account for as memory.Series. live is the number of series that the caller has.
func (m *memtableTier) updateCharge(live int64, frozen bool) {
	u := m.Usage()
	var overhead int64
	if series, _ := m.Counts(); int64(series) > live {
		overhead = (u.Fixed + u.Labels) / int64(series) * (int64(series) - live)
		u.Fixed -= u.Fixed / int64(series) * (int64(series) - live)
	}
	if frozen {
		overhead += u.Fixed
	}
	m.setCharge(charge{u.Floats + u.Views + overhead, u.OutOfOrder, u.Histograms})
}

// SetLiveSeries sets the number of series that the caller accounts for as memory.Series. Any
// further series of the active memtable count toward its size, because only a flush frees them. By
// default, the caller accounts for all series. Must be called from the apply goroutine.
func (s *Store) SetLiveSeries(n int64) { s.liveSeries = n }

// freezeBytes returns the charge at which a memtable with the usage u and the given number of series
// is full. Its fixed cost comes off the allowance because it is charged from the freeze on.
func freezeBytes(allowance int64, u memtable.Usage, series int) int64 {
	return max((allowance-u.Fixed)/2, int64(series)*minFreezeBytesPerSeries, minFreezeBytes)
}

// freezeSamples returns the number of samples at which a memtable is full. configured is
// Options.FreezeSamples.
func freezeSamples(configured, allowance int64) int64 {
	switch {
	case configured != 0:
		return configured
	case allowance == memory.Unlimited:
		return unlimitedFreezeSamples
	}
	return math.MaxInt64
}

// pressure is the state of the active memtable after the last commit.
type pressure struct {
	bytes, freezeBytes atomic.Int64 // Its charge, and the charge at which it is full.
}

// measure publishes the pressure of the active memtable and reports whether it is full. Must be
// called from the apply goroutine.
func (s *Store) measure() (full bool) {
	m := s.active
	m.updateCharge(s.liveSeries, false)
	series, _ := m.Counts()
	allowance := s.opts.Memory.Allowance(memory.Samples)
	limit := freezeBytes(allowance, m.Usage(), series)
	m.LimitAppenders(limit / appenderDivisor)
	s.pressure.bytes.Store(m.charge.total())
	s.pressure.freezeBytes.Store(limit)
	return m.charge.total() >= limit || m.Samples() >= freezeSamples(s.opts.FreezeSamples, allowance)
}

// pinnedBytesLocked returns the charge of the memtables that are no longer part of the store, but
// are still referenced by queries or snapshots.
func (s *storeState) pinnedBytesLocked() int64 {
	n := s.ledger.total() - s.pressure.bytes.Load()
	for _, m := range s.frozen {
		n -= m.charge.total()
	}
	return max(0, n)
}
