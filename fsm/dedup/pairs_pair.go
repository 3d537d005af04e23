// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

// The code in pairs*.go tracks the senders that observe the same targets, usually the replicas of a
// Prometheus HA pair. It also implements HA deduplication for the log format levels 8 to 10, which
// must not change because old entries are replayed with it. Later levels use Tracker.
//
// Replicas scrape at different offsets, so for each series only the samples of one of them, the
// elected replica, are stored. The newest sample of another replica is kept aside as the standby
// sample. When the elected replica goes silent, the standby sample fills the gap that the failover
// would otherwise leave.
//
// All decisions follow from the order of the log and the timestamps of the samples. There are no
// clocks or timeouts: the failover delay is derived from the scrape interval of each series.

import (
	"cmp"
	"math"

	"github.com/deucaliondb/deucalion/storage"
)

// Replica is the number that Senders assigns to a replica. 0 means none.
type Replica uint32

// unknownInterval is the scrape interval, in milliseconds, that is assumed until the actual
// interval of a series is known.
const unknownInterval = 5 * 60_000

// never is the value of Pair.Since after a stale marker.
const never = math.MaxInt64

// Pair is the deduplication state of one series. The zero value describes a series that has no
// samples from replicas.
type Pair struct {
	// Holder is the elected replica, whose samples are stored. If it is 0, the next replica that
	// sends a sample is elected.
	Holder Replica
	// Newest is the replica that sent the newest stored sample. It differs from Holder if that was
	// a standby sample, or just after a failover.
	Newest Replica
	// Last is the replica that most recently sent a sample, whether or not it was stored.
	Last Replica
	// Every is the scrape interval of the series in milliseconds, or 0 if it is not known yet.
	Every uint32
	// Ago is the time in milliseconds from the elected replica's newest sample to the newest stored
	// sample, if that was another replica's standby sample. Otherwise it is 0.
	Ago uint32
	// Odd is true if the latest distance between two samples of one replica differed from Every.
	Odd bool
	// Since is the timestamp since which the stored series has no gaps.
	Since int64
	// Alone is the timestamp after which only Last has sent this series. Out-of-order samples after
	// it skip deduplication.
	Alone int64
	Spare StandbySample
}

// StandbySample is the standby sample of a series: the newest sample from a replica that was not
// elected when the sample arrived.
type StandbySample struct {
	storage.Sample
	By     Replica // The replica that sent it, or 0 if there is no standby sample.
	Timely bool    // The sample arrived on time, and its replica can still scrape the series.
}

// PairVerdict is the result of deduplicating a sample.
type PairVerdict struct {
	// Twin is true if the sample is deduplicated: either an equivalent sample is stored, or it
	// became the standby sample. Otherwise the normal admission rules apply, and the caller must
	// call Stored if it stores the sample as the newest one.
	Twin bool
	// Hole, if not 0, is the scrape interval to pass to FillsGap. The sample is out of order, and
	// is deduplicated unless it fills a gap.
	Hole int64
	// Bridge, if not nil, is a standby sample that the caller must store first to fill a gap.
	Bridge *StandbySample
}

var (
	admit        = PairVerdict{}
	deduplicated = PairVerdict{Twin: true}
)

// Sender identifies the replica that sent a sample. Before reports whether it takes precedence over
// another replica. While both are healthy, the one that takes precedence is elected.
type Sender struct {
	Replica
	Before func(Replica) bool
}

// Next deduplicates the sample x and updates the state. last is the timestamp of the newest stored
// sample of the series. down is true if x says that the sender cannot reach the target.
func (p *Pair) Next(x storage.Sample, down bool, by Sender, last int64) PairVerdict {
	distance := p.distance(x, by.Replica, last)
	v := p.decide(x, down, by, last)
	if distance > 0 {
		p.learnInterval(distance)
	}
	if v.Twin { // Make sure that a retry of x is deduplicated too.
		p.Alone = max(p.Alone, x.T)
	}
	return v
}

// distance returns the time between x and the previous sample from the same replica, or 0 if it is
// not known.
func (p *Pair) distance(x storage.Sample, by Replica, last int64) int64 {
	switch {
	case p.Holder == 0 || x.T <= last || x.IsStale():
		return 0
	case p.Newest == by:
		return x.T - last
	case p.Spare.By == by:
		return x.T - p.Spare.T
	case p.Holder == by && p.Ago > 0:
		return x.T - last + int64(p.Ago)
	}
	return 0
}

// learnInterval updates Every from the distance between two samples of one replica. A single
// irregular distance is ignored, because a failed scrape causes one long distance, and a restart at
// another offset one short distance. Every changes on the second irregular distance in a row, and
// grows by at most half per step.
func (p *Pair) learnInterval(distance int64) {
	every := int64(p.Every)
	odd := every > 0 && max(distance-every, every-distance) > every/20+slack
	if !odd || p.Odd {
		limit := int64(math.MaxUint32)
		if p.Every > 0 {
			limit = min(limit, int64(p.Every)*3/2)
		}
		p.Every = uint32(min(distance, limit))
	}
	p.Odd = odd
}

func (p *Pair) decide(x storage.Sample, down bool, by Sender, last int64) PairVerdict {
	if p.Last != by.Replica {
		if p.Alone = max(p.Alone, last, x.T); p.Last == 0 {
			p.Alone = storage.NoTime
		}
		p.Last = by.Replica
	}
	switch {
	case p.Newest == 0: // No sample from a replica is stored yet.
		return admit
	case x.T <= last:
		return p.outOfOrder(x, down, by.Replica, last)
	case p.Holder == 0 && x.IsStale():
		return deduplicated // The series is already marked stale.
	case p.Holder == 0:
		return admit
	case p.Spare.By == by.Replica && x.T <= p.Spare.T:
		return deduplicated // A retry.
	case p.Holder == by.Replica:
		return p.fromElected(x, down, by.Replica, last)
	}
	return p.fromStandby(x, down, by, last)
}

// fromElected deduplicates an in-order sample from the elected replica.
func (p *Pair) fromElected(x storage.Sample, down bool, by Replica, last int64) PairVerdict {
	every := cmp.Or(int64(p.Every), unknownInterval)
	// Fail over if the elected replica has lost the target and the standby still reaches it.
	if (down || x.IsStale()) && p.Spare.By != 0 && p.Spare.By != by && p.Spare.Timely && 2*(x.T-p.Spare.T) < 3*every {
		p.elect(p.Spare.By)
		if p.Spare.T > last && 2*(p.Spare.T-last) >= every {
			return PairVerdict{Twin: true, Bridge: new(p.Spare)}
		}
		return deduplicated
	}
	if x.IsStale() {
		return admit
	}
	if p.Spare.By != 0 && 2*(x.T-last) < int64(p.Every) {
		return deduplicated // Too close to the sample that was stored from the other replica.
	}
	return PairVerdict{Bridge: p.standbyInGap(x, by, last)}
}

// fromStandby deduplicates an in-order sample from a replica that is not elected.
func (p *Pair) fromStandby(x storage.Sample, down bool, by Sender, last int64) PairVerdict {
	own := p.Spare.By == by.Replica
	if x.IsStale() {
		p.Spare.Timely = p.Spare.Timely && !own
		return deduplicated
	}
	every := cmp.Or(p.interval(x, by.Replica), unknownInterval)
	gap := x.T - last
	switch {
	case 2*gap >= 3*every: // The elected replica is silent, so fail over.
		v := PairVerdict{Bridge: p.standbyInGap(x, by.Replica, last)}
		before := StandbySample{}
		// Keep the timestamp of the old replica's last sample, to measure its interval when it
		// returns.
		if p.Newest == p.Holder {
			before = StandbySample{Sample: storage.Sample{T: last}, By: p.Holder}
		}
		p.elect(by.Replica)
		p.Spare = before
		return v
	// The preferred replica has sent two timely samples in a row, so fail back.
	case own && p.Spare.Timely && !down && by.Before(p.Holder):
		p.elect(by.Replica)
		p.setStandby(x, by.Replica, true)
		if 2*gap >= every {
			return admit
		}
		return deduplicated
	// The standby sample is from a third replica and is needed to fill a gap.
	case !own && p.Spare.By != 0 && 2*(p.Spare.T-last) >= every:
		return deduplicated
	}
	p.setStandby(x, by.Replica, !down)
	return deduplicated
}

// outOfOrder deduplicates a sample that is not newer than the newest stored sample.
func (p *Pair) outOfOrder(x storage.Sample, down bool, by Replica, last int64) PairVerdict {
	if x.T > p.Alone {
		return admit
	}
	if x.IsStale() {
		return deduplicated
	}
	every := cmp.Or(p.interval(x, by), unknownInterval)
	if by != p.Holder && (p.Spare.By == 0 || x.T > p.Spare.T) {
		// Within one interval, x is still timely: the other replica's sample merely arrived first.
		p.setStandby(x, by, !down && last-x.T < every)
	}
	if x.T >= p.Since {
		return deduplicated
	}
	return PairVerdict{Hole: every}
}

func (p *Pair) elect(by Replica) { p.Holder, p.Ago = by, 0 }

func (p *Pair) setStandby(x storage.Sample, by Replica, timely bool) {
	p.Spare = StandbySample{x, by, timely}
}

// interval returns the scrape interval of the series. It returns the distance between x and the
// same replica's standby sample instead if the interval is unknown, or if that distance is shorter
// and learnInterval would accept it.
func (p *Pair) interval(x storage.Sample, by Replica) int64 {
	every := int64(p.Every)
	if p.Spare.By == by && x.T > p.Spare.T {
		if own := x.T - p.Spare.T; every == 0 || own < every && p.Odd {
			every = own
		}
	}
	return every
}

// standbyInGap returns the standby sample if it lies in the gap that storing x would otherwise
// leave, and nil if not.
func (p *Pair) standbyInGap(x storage.Sample, by Replica, last int64) *StandbySample {
	every := p.interval(x, by)
	if p.Spare.By != 0 && every > 0 && 2*(x.T-last) >= 3*every && 2*(p.Spare.T-last) >= every && 2*(x.T-p.Spare.T) >= every {
		return new(p.Spare)
	}
	return nil
}

// slack is the tolerance for scrape jitter, in milliseconds.
const slack = 5

// Stored updates the state after the caller has stored x. last is the timestamp of the previous
// newest sample, and must be less than x.T.
func (p *Pair) Stored(x storage.Sample, by Replica, last int64) {
	switch {
	case x.IsStale():
		p.elect(0)
		p.Since = never
	case last == storage.NoTime || p.Since == never || p.Every > 0 && 2*(x.T-last) > 3*int64(p.Every)+2*slack:
		p.Since = x.T
	}
	switch {
	case x.IsStale():
	case p.Holder == 0, p.Holder == by:
		p.elect(by)
	default:
		p.Ago = uint32(min(int64(p.Ago)+x.T-last, math.MaxUint32))
	}
	if p.Newest = by; p.Last == 0 {
		p.Last, p.Alone = by, storage.NoTime
	}
}

// LowerTimes clamps the timestamps in the state to at, after the clocks were set back. It discards
// a standby sample that is newer.
func (p *Pair) LowerTimes(at int64) {
	if p.Spare.T > at {
		p.Spare = StandbySample{}
	}
	if p.Alone = min(p.Alone, at); p.Since != never {
		p.Since = min(p.Since, at)
	}
}

// FillsGap reports whether an out-of-order sample at t fills a gap in a series with the scrape
// interval every. before and after are the timestamps of the adjacent stored samples. They are
// storage.NoTime and math.MaxInt64, respectively, if there is no such sample within 1.5 intervals.
func FillsGap(t, every, before, after int64) bool {
	// Check for the sentinel values first, because the subtraction would overflow.
	near := func(from, to, halves int64) bool {
		return from != storage.NoTime && to != math.MaxInt64 && 2*(to-from) < halves*every
	}
	return t != after && !near(before, t, 1) && !near(t, after, 1) && !near(before, after, 3)
}

// IsCovered reports whether a sample at t is redundant in a series whose scrape interval is not
// known. previous and before are the timestamps of the two stored samples before t, and after and
// next those of the two from t on. Missing ones have the same values as for FillsGap.
func IsCovered(t, previous, before, after, next int64) bool {
	if after == math.MaxInt64 {
		return false
	}
	every := int64(math.MaxInt64)
	if previous != storage.NoTime {
		every = before - previous
	}
	if next != math.MaxInt64 {
		every = min(every, next-after)
	}
	return every != math.MaxInt64 && !FillsGap(t, every, before, after)
}
