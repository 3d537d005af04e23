// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"math"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"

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
	// source is the replica that sent the newest stored sample, or 0 if that was a stale marker.
	source Replica
	// fallback is a standby whose samples are stored because the elected replica lacks the series.
	fallback Replica
	role     uint32 // See seriesutil.FamilyRole.
	// presence is a score that rises with each scrape that includes the series, up to present.
	presence int8
	trend
}

// Bounds of Member.presence.
const (
	// present means that the scrapes of the family are expected to include the series.
	present = 1
	// presenceAfterSkip is the score of a series that a scrape has skipped. Recording rules in
	// different groups can write series of one family at different times, and must not wait for each
	// other.
	presenceAfterSkip = -3
)

func newMember(ls labels.Labels, id uint64, lastT int64) *Member {
	return &Member{Labels: ls, ID: id, lastT: lastT, lastV: math.NaN(), trend: newTrend(ls)}
}

// Attach links m to its series in the series table. slot must be unused.
func (m *Member) Attach(id uint64, slot *Slot) { m.ID, m.slot = id, slot }

// Source returns the replica that sent the newest stored sample, or 0 if the series has ended.
func (m *Member) Source() Replica { return m.source }

// isActive reports whether the newest stored sample is a value from a replica.
func (m *Member) isActive() bool { return m.source != 0 }

// markPresent records that a stored scrape includes the series.
func (m *Member) markPresent() { m.presence = min(m.presence+1, present) }

// conflictsWith reports whether two members of a family must not have samples at the same time: the
// states of an alert, or two spellings of a bound.
func (m *Member) conflictsWith(other *Member) bool { return other != m && other.role == m.role }

// describe converts a sample of the series and determines its quality.
func (m *Member) describe(x storage.Sample, by Replica) heldSample {
	h := heldSample{t: x.T, v: Magnitude(x), by: by, quality: down, stale: x.IsStale()}
	if x.H != nil || x.FH != nil || x.ST != 0 {
		h.full = new(x)
	}
	if !h.stale {
		h.quality = m.qualityOf(m.lastV, h.v, m.family.aligned)
		// A lagging replica's sum of counters is lower only because it is older.
		if m.kind == recordedKind && h.t < m.lastT && h.v >= m.lastV/2 {
			h.quality = healthy
		}
	}
	return h
}

// jumpTo returns the distance of v from the stored value for a recorded series, and otherwise 0.
func (m *Member) jumpTo(v float64) float64 {
	if m.kind != recordedKind {
		return 0
	}
	return math.Abs(v - m.lastV)
}

// marker returns a stale marker at t on behalf of a replica. It has the type of that replica's own
// marker, because the log returns the floats of an entry before its histograms.
func (m *Member) marker(by Replica, t int64) heldSample {
	x := storage.Sample{V: math.Float64frombits(value.StaleNaN)}
	if m.endedBy(by) {
		x = Clone(m.newest(by).sample())
	}
	x.T, x.ST = t, 0
	return m.describe(x, by)
}

// store makes h the newest sample of the series.
func (m *Member) store(h heldSample, e *effects) {
	r := Release{Member: m, Sample: h.sample(), Before: m.source}
	m.lastT, m.source = h.t, 0
	if !h.stale {
		m.follow(m.lastV, h.v)
		m.lastV, m.source = h.v, h.by
	}
	r.From, r.After = h.by, m.source
	e.released = append(e.released, r)
}
