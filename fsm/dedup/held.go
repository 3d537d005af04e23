// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"slices"
	"unsafe"

	"github.com/deucaliondb/deucalion/storage"
)

// heldSample is a compact form of a replica's sample.
type heldSample struct {
	t int64
	v float64 // For a histogram, its count.
	// full is the whole sample if it is a histogram or has a start timestamp, and otherwise nil.
	full    *storage.Sample
	by      Replica
	quality quality
	stale   bool
	fell    bool // The replica's previous sample was higher or a stale marker.
}

func (h *heldSample) sample() storage.Sample {
	if h.full != nil {
		return *h.full
	}
	return storage.Sample{T: h.t, V: h.v}
}

// extraBytes returns the heap memory behind h.full.
func (h *heldSample) extraBytes() int64 {
	if h.full == nil {
		return 0
	}
	n := int(unsafe.Sizeof(*h.full))
	if x := h.full.H; x != nil {
		n += int(unsafe.Sizeof(*x)) + 8*(len(x.PositiveSpans)+len(x.NegativeSpans)+
			len(x.PositiveBuckets)+len(x.NegativeBuckets)+len(x.CustomValues))
	}
	if x := h.full.FH; x != nil {
		n += x.Size()
	}
	return int64(n)
}

// first returns the oldest held sample of a replica after t, or nil.
func (m *Member) first(by Replica, t int64) *heldSample {
	for i := range m.held {
		if h := &m.held[i]; h.by == by && h.t > t {
			return h
		}
	}
	return nil
}

// sampleOf returns the sample of the series in the scrape s, or nil.
func (m *Member) sampleOf(s scrape) *heldSample {
	if h := m.first(s.by, s.t-1); h != nil && h.t == s.t {
		return h
	}
	return nil
}

// newest returns the newest held sample of a replica, or nil.
func (m *Member) newest(by Replica) *heldSample {
	for i := len(m.held) - 1; i >= 0; i-- {
		if h := &m.held[i]; h.by == by {
			return h
		}
	}
	return nil
}

// count returns the number of held samples of a replica after t.
func (m *Member) count(by Replica, t int64) (n int) {
	for i := range m.held {
		if h := &m.held[i]; h.by == by && h.t > t {
			n++
		}
	}
	return n
}

// endedBy reports whether a replica's newest sample of the series is a stale marker.
func (m *Member) endedBy(by Replica) bool {
	h := m.newest(by)
	return h != nil && h.stale
}

// hasMarker reports whether a stale marker of a replica is held from t on.
func (m *Member) hasMarker(by Replica, t int64) bool {
	return slices.ContainsFunc(m.held, func(h heldSample) bool { return h.by == by && h.stale && h.t >= t })
}

// isSentBy reports whether a replica has sent the series and has not ended it.
func (m *Member) isSentBy(by Replica) bool {
	h := m.newest(by)
	return h != nil && !h.stale || h == nil && m.source == by
}

// isSentByOther reports whether a replica other than by has sent the series since the given time.
func (m *Member) isSentByOther(by Replica, since int64) bool {
	return slices.ContainsFunc(m.held, func(h heldSample) bool { return h.by != by && !h.stale && h.t >= since })
}

const heldBytes = int64(unsafe.Sizeof(heldSample{}))

// hold adds h to the held samples in order of time, unless it is a retry, and discards the obsolete
// samples of its replica.
func (m *Member) hold(h heldSample, e *effects) {
	at := len(m.held)
	switch previous := m.newest(h.by); {
	case previous == nil:
		h.fell = m.source == h.by && h.v < m.lastV
	case h.t > previous.t:
		h.fell = previous.stale || h.v < previous.v
		m.discard(h.by, m.lastT, e)
		at = len(m.held)
	default:
		at = slices.IndexFunc(m.held, func(x heldSample) bool { return x.by == h.by && x.t >= h.t })
		if h.t <= m.lastT || m.held[at].t == h.t {
			return
		}
	}
	before := cap(m.held)
	m.held = slices.Insert(m.held, at, h)
	e.bytes += int64(cap(m.held)-before)*heldBytes + h.extraBytes()
}

// discard removes the held samples of a replica up to and including t.
func (m *Member) discard(by Replica, t int64, e *effects) {
	m.discardIf(func(h *heldSample) bool { return h.by == by && h.t <= t }, e)
}

func (m *Member) discardIf(obsolete func(*heldSample) bool, e *effects) {
	n := 0
	for i := range m.held {
		if h := &m.held[i]; obsolete(h) {
			e.bytes -= h.extraBytes()
		} else {
			m.held[n] = *h
			n++
		}
	}
	clear(m.held[n:])
	m.held = m.held[:n]
	// Return the memory that a failover has needed.
	const usual = 2
	if before := cap(m.held); before > usual && n < usual {
		m.held = append(make([]heldSample, 0, usual), m.held...)
		e.bytes += int64(usual-before) * heldBytes
	}
}
