// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"maps"
	"sync/atomic"

	dto "github.com/prometheus/client_model/go"

	"github.com/deucaliondb/deucalion/fsm/entry"
)

// SendPositions returns, for each remote-write endpoint, the log index up to which samples have
// been sent. See entry.Shipped. The caller owns the map.
func (f *FSM) SendPositions() map[string]uint64 { return f.replicated.positions.copy() }

// MinSendPosition returns the lowest position of any remote-write endpoint. ok is false if there is
// no endpoint.
func (f *FSM) MinSendPosition() (index uint64, ok bool) { return f.replicated.positions.lowest() }

// SamplesApplied returns the number of samples that append entries have added since Open.
func (f *FSM) SamplesApplied() uint64 {
	var m dto.Metric
	_ = f.metrics.samples.Write(&m) // Never fails for a counter.
	return uint64(m.GetCounter().GetValue())
}

const (
	// MinOutcomes is the number of recent entries whose outcomes are kept in any case, because a new
	// remote-write endpoint starts to read before its position is recorded.
	MinOutcomes = 1 << 14
	// releaseEvery is the number of entries between two releases of outcomes.
	releaseEvery = 1 << 8
)

// releaseOutcomes frees the records of rejected and released samples that remote write no longer
// needs. index is that of the entry that was just applied.
func (f *FSM) releaseOutcomes(index uint64) {
	if index%releaseEvery != 0 || index <= MinOutcomes {
		return
	}
	upTo := index - MinOutcomes
	if sent, ok := f.replicated.positions.lowest(); ok {
		upTo = min(upTo, sent)
	}
	f.local.refusals.Release(upTo)
	f.local.releases.Release(upTo)
}

// sendPositions records how much of the log has been sent to each remote-write endpoint. Any
// goroutine may read it, but only the apply goroutine writes it.
type sendPositions struct {
	byName atomic.Pointer[map[string]uint64] // Copied on write.
}

func (p *sendPositions) reset(m map[string]uint64) { p.byName.Store(&m) }

// advance applies an entry. Positions never decrease, so a delayed entry from a former leader is
// harmless. New endpoints beyond entry.MaxRemotes are ignored.
func (p *sendPositions) advance(s entry.Shipped) {
	out := p.copy()
	for _, name := range s.Forget {
		delete(out, name)
	}
	for _, name := range entry.SortedKeys(s.Positions) {
		if old, ok := out[name]; ok || len(out) < entry.MaxRemotes {
			out[name] = max(old, s.Positions[name])
		}
	}
	p.reset(out)
}

func (p *sendPositions) copy() map[string]uint64 {
	out := map[string]uint64{}
	maps.Copy(out, *p.byName.Load())
	return out
}

func (p *sendPositions) lowest() (index uint64, ok bool) {
	for _, i := range *p.byName.Load() {
		if !ok || i < index {
			index, ok = i, true
		}
	}
	return index, ok
}
