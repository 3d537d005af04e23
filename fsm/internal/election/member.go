// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"math"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/storage"
)

// Member is the deduplication state of one series.
type Member struct {
	Labels labels.Labels
	// ID is the ID in the series table, or 0 while no sample of the series has been stored.
	ID uint64

	family *family
	slot   *Slot   // Nil while ID is 0.
	lastT  int64   // Timestamp of the newest stored sample, or storage.NoTime.
	lastV  float64 // Newest stored value other than a stale marker, or NaN if it is not known.
	// held lists the undecided samples, in order of time for each replica. The newest sample of a
	// standby stays even when it is obsolete, because it shows whether that replica has the series.
	held []heldSample
	// by is the replica that sent the newest stored sample, or 0 if that was a stale marker.
	by pairs.Replica
	// guest is a standby whose samples are stored because the elected replica lacks the series.
	guest pairs.Replica
	role  uint32 // See metricfamily.Role.
	// trust is positive if a scrape of the family is expected to include the series.
	trust int8
	trend
}

// outOfStep is the trust in a series that a scrape has skipped. Recording rules in different groups
// can write series of one family at different times, and must not wait for each other.
const outOfStep = -3

func newMember(ls labels.Labels, id uint64, lastT int64) *Member {
	return &Member{Labels: ls, ID: id, lastT: lastT, lastV: math.NaN(), trend: newTrend(ls)}
}

// Attach links m to its series in the series table. slot must be unused.
func (m *Member) Attach(id uint64, slot *Slot) { m.ID, m.slot = id, slot }

// Holder returns the replica that sent the newest stored sample, or 0 if the series has ended.
func (m *Member) Holder() pairs.Replica { return m.by }

// quality ranks samples. A scrape yields to a better one from another replica.
type quality uint8

const (
	lost     quality = iota // A stale marker, or up == 0.
	doubtful                // What a replica sends after a restart with an empty disk.
	sound
)

// heldSample is a compact form of a replica's sample.
type heldSample struct {
	t int64
	v float64 // For a histogram, its count.
	// full is the whole sample if it is a histogram or has a start timestamp, and otherwise nil.
	full    *storage.Sample
	by      pairs.Replica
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

// describe converts a sample of the series and rates it.
func (m *Member) describe(x storage.Sample, by pairs.Replica) heldSample {
	h := heldSample{t: x.T, v: Magnitude(x), by: by, quality: lost, stale: x.IsStale()}
	if x.H != nil || x.FH != nil || x.ST != 0 {
		h.full = new(x)
	}
	if !h.stale {
		h.quality = m.rate(m.lastV, h.v, m.family.aligned)
		// A lagging replica's sum of counters is lower than the stored one only because it is
		// older.
		if m.kind == recordedKind && h.t < m.lastT && h.v >= m.lastV/2 {
			h.quality = sound
		}
	}
	return h
}

// jumpTo returns the distance of v from the stored value if m is a recorded series, and otherwise
// 0.
func (m *Member) jumpTo(v float64) float64 {
	if m.kind != recordedKind {
		return 0
	}
	return math.Abs(v - m.lastV)
}

// first returns the oldest held sample of a replica after t, or nil.
func (m *Member) first(by pairs.Replica, t int64) *heldSample {
	for i := range m.held {
		if h := &m.held[i]; h.by == by && h.t > t {
			return h
		}
	}
	return nil
}

// newest returns the newest held sample of a replica, or nil.
func (m *Member) newest(by pairs.Replica) *heldSample {
	for i := len(m.held) - 1; i >= 0; i-- {
		if h := &m.held[i]; h.by == by {
			return h
		}
	}
	return nil
}

// count returns the number of held samples of a replica after t.
func (m *Member) count(by pairs.Replica, t int64) (n int) {
	for i := range m.held {
		if h := &m.held[i]; h.by == by && h.t > t {
			n++
		}
	}
	return n
}

// endedBy reports whether the last word of a replica on the series is a stale marker.
func (m *Member) endedBy(by pairs.Replica) bool {
	h := m.newest(by)
	return h != nil && h.stale
}

// hasMarker reports whether a stale marker of a replica is held from t on.
func (m *Member) hasMarker(by pairs.Replica, t int64) bool {
	return slices.ContainsFunc(m.held, func(h heldSample) bool { return h.by == by && h.stale && h.t >= t })
}

// marker returns a stale marker at t on behalf of a replica. It has the type of that replica's own
// marker, because the log returns the floats of an entry before its histograms.
func (m *Member) marker(by pairs.Replica, t int64) heldSample {
	x := storage.Sample{V: math.Float64frombits(value.StaleNaN)}
	if m.endedBy(by) {
		x = Clone(m.newest(by).sample())
	}
	x.T, x.ST = t, 0
	return m.describe(x, by)
}

// isSentBy reports whether a replica has sent the series and has not ended it.
func (m *Member) isSentBy(by pairs.Replica) bool {
	h := m.newest(by)
	return h != nil && !h.stale || h == nil && m.by == by
}

// isSentByOther reports whether a replica other than by has sent the series since the given time.
func (m *Member) isSentByOther(by pairs.Replica, since int64) bool {
	return slices.ContainsFunc(m.held, func(h heldSample) bool { return h.by != by && !h.stale && h.t >= since })
}

const heldBytes = int64(unsafe.Sizeof(heldSample{}))

// hold adds h to the held samples in order of time, unless it is a retry, and discards the obsolete
// samples of its replica.
func (m *Member) hold(h heldSample, e *effects) {
	at := len(m.held)
	switch previous := m.newest(h.by); {
	case previous == nil:
		h.fell = m.by == h.by && h.v < m.lastV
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
func (m *Member) discard(by pairs.Replica, t int64, e *effects) {
	m.discardIf(func(h *heldSample) bool { return h.by == by && h.t <= t }, e)
}

func (m *Member) discardIf(gone func(*heldSample) bool, e *effects) {
	n := 0
	for i := range m.held {
		if h := &m.held[i]; gone(h) {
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

// store makes h the newest sample of the series.
func (m *Member) store(h heldSample, e *effects) {
	r := Release{Member: m, Sample: h.sample(), Before: m.by}
	m.lastT, m.by = h.t, 0
	if !h.stale {
		m.follow(m.lastV, h.v)
		m.lastV, m.by = h.v, h.by
	}
	r.From, r.After = h.by, m.by
	e.released = append(e.released, r)
}

// MayBeCounter reports whether x, a sample of the series, should not go back. Unlike isMonotone, it
// also trusts a young series of a histogram or summary that has not fallen yet.
func (m *Member) MayBeCounter(x storage.Sample) bool {
	if x.H != nil || x.FH != nil {
		return isCounterHistogram(&x)
	}
	return m.isMonotone() || m.steady == steadySamples && len(m.family.members) > 1
}

// goesBack reports whether storing h would look like a counter reset that its replica has not seen.
// A fall to less than half is a true reset, which the offset between two replicas cannot explain.
func (m *Member) goesBack(h *heldSample) bool {
	if h.stale || !(h.v < m.lastV) || h.v <= m.lastV/2 || !m.isMonotone() && !isCounterHistogram(h.full) {
		return false
	}
	return !slices.ContainsFunc(m.held, func(x heldSample) bool { return x.by == h.by && x.t <= h.t && x.fell })
}
