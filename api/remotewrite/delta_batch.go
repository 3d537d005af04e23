// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// retryReach is how far stepAt looks back for the sum before a resent delta.
	retryReach = 3 * time.Hour
	// maxShift is how long after its own timestamp a delta may be stored. A series has one sample per
	// millisecond, so a delta whose millisecond is taken moves to the next free one.
	maxShift = time.Second
)

// The explanations of reasonLateDelta.
const (
	deltaIsLate      = "is not newer than the series' sum: send each series in order, from one source"
	deltaIsAmbiguous = "is not newer than the series' sum, and is lost unless it is a retry: " +
		"send deltas with start timestamps, for intervals of at least a millisecond"
	deltaOverlaps = "overlaps an earlier delta, and is lost unless it is a retry: " +
		"start each delta where the previous one ends, and send each series from one source"
	deltaMayBeLate = "was taken for a retry, because the series rose by its value at that time; " +
		"if it was not sent before, it is a " + reasonLateDelta + " and is lost"
	deltaIsTooFrequent  = "finds no free millisecond in the series: batch the deltas into fewer requests"
	deltaIsIncompatible = "cannot be added to another delta of that millisecond: send finite values with the same type and bounds"
)

// deltaBatch is a batch that converts the deltas of a translation when it is committed.
//
// The sum of a series is its newest stored sample, so it survives failovers and restarts, and its
// timestamp is never before that of a counted delta. No other write may come between reading a sum
// and committing the next one. Three things ensure that:
//
//   - Only the leader converts deltas, and it locks their series.
//   - A barrier entry precedes the read, because a commit that has timed out may still be pending.
//   - The write is fenced with the leader's term.
type deltaBatch struct {
	batch
	o          *otlpHandler
	t          *translation
	leaderOnly bool // see export

	recent  recentView
	records []deltaRecord // of the deltas in this batch
}

// Commit implements batch. All entries share one timeout, because other requests wait for the locks.
func (b *deltaBatch) Commit(ctx context.Context, p fsm.Proposer) (fsm.Outcome, error) {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	deltas := b.t.deltas
	sortDeltas(deltas)
	unlock := b.o.deltaLocks.lock(deltas)
	defer unlock()
	term, err := b.barrier(ctx, p)
	if err != nil {
		return fsm.Outcome{}, err
	}
	b.recent = b.o.recentDeltas.view()
	for series := range groupDeltas(deltas, bySeries) {
		if err := b.addSeries(ctx, series); err != nil {
			return fsm.Outcome{}, err
		}
	}
	b.SetWriteOptions(entry.WriteOptions{Term: term})
	outcome, err := b.batch.Commit(ctx, uncanceledProposer{p})
	if err == nil {
		b.o.recentDeltas.remember(b.records, outcome)
	}
	return outcome, err
}

// barrier waits until this node has applied all earlier proposals, and returns the term. Its entry
// also subjects the request to the backpressure on clients, from which fenced writes are exempt.
func (b *deltaBatch) barrier(ctx context.Context, p fsm.Proposer) (term uint64, err error) {
	result, err := p.ProposeWith(ctx, new(entry.Append).Encode(), entry.Mode{})
	if err != nil {
		return 0, err
	}
	if err := b.o.cfg.FSM.Wait(ctx, result.Index); err != nil {
		return 0, err
	}
	// The order matters: a node that is the leader afterward leads this term, or a later one in which
	// the fence rejects the write.
	_, term = b.o.cfg.FSM.Applied()
	if b.leaderOnly && !b.o.isLeader(b.o.cfg.NodeID) {
		return 0, errNotLeader
	}
	return term, nil
}

// runningSum is the state of a series while deltas are added to it.
type runningSum struct {
	storage.Sample
	takenUpTo   int64 // timestamp of the newest sample, even if it is deleted
	countedUpTo int64 // no delta that ends after this nanosecond has been counted
}

// addSeries adds the sorted deltas of one series to its sum.
func (b *deltaBatch) addSeries(ctx context.Context, deltas []delta) error {
	b.Series(deltas[0].labels)
	newest := b.NewestTime()
	stored, err := b.stored(deltas[0].labels, newest)
	if err != nil {
		return err
	}
	sum := runningSum{Sample: stored, takenUpTo: newest, countedUpTo: math.MaxInt64}
	origin, known := b.recent.origin(sumID{deltas[0].hash, newest})
	if known {
		sum.countedUpTo = origin.end
	}
	for group := range groupDeltas(deltas, byMillisecondAndReplica) {
		err := b.addMillisecond(&sum, b.rejectIncompatible(group))
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

// rejectIncompatible returns the deltas that can share a sample with the first one. It modifies the
// slice.
func (b *deltaBatch) rejectIncompatible(deltas []delta) []delta {
	kept := deltas[:1]
	for _, d := range deltas[1:] {
		if canContinue(kept[len(kept)-1].Sample, d.Sample) {
			kept = append(kept, d)
		} else {
			b.reject(deltaIsIncompatible, d)
		}
	}
	return kept
}

// addMillisecond adds the new deltas of one millisecond and replica to sum.
func (b *deltaBatch) addMillisecond(sum *runningSum, deltas []delta) error {
	first := deltas[0]
	isFree := first.T > sum.takenUpTo
	overlaps := first.ST != 0 && first.ST < sum.T
	// A replica's deltas are never shifted, because its next interval would then overlap the sum.
	if first.replica != 0 && (!isFree || overlaps) {
		origin, _ := b.recent.origin(sumID{first.hash, first.T})
		if origin.replica != first.replica { // Another replica has reported this interval.
			return nil
		}
		return b.rejectUnlessCounted(deltas)
	}
	if isFree {
		return b.write(sum, deltas, first.T)
	}
	firstNew := slices.IndexFunc(deltas, func(d delta) bool { return d.end > sum.countedUpTo })
	if firstNew < 0 {
		return b.rejectUnlessCounted(deltas)
	}
	if err := b.rejectUnlessCounted(deltas[:firstNew]); err != nil {
		return err
	}
	nextFree := sum.takenUpTo + 1
	if nextFree > min(first.T+maxShift.Milliseconds(), b.t.d.acceptUpTo) {
		b.reject(deltaIsTooFrequent, deltas[firstNew:]...)
		return nil
	}
	return b.write(sum, deltas[firstNew:], nextFree)
}

// write adds deltas to sum, and the result to the batch as the sample at t.
func (b *deltaBatch) write(sum *runningSum, deltas []delta, t int64) error {
	dec, total, last := b.t.d, totalOf(deltas), deltas[len(deltas)-1]
	total.T = t
	isFirst := sum.T == storage.NoTime
	*sum = runningSum{Sample: accumulate(sum.Sample, total), takenUpTo: t, countedUpTo: last.end}
	b.Add(sum.Sample)
	if isFirst {
		dec.start(total.ST, t, total.H, nil)
	}
	for _, d := range deltas {
		for _, e := range d.exemplars {
			dec.exemplar(e)
		}
	}
	for group := range groupDeltas(deltas, byNanosecond) {
		b.records = append(b.records, deltaRecord{sumID{last.hash, t}, sumOrigin{last.end, last.replica}, fingerprintOf(group)})
	}
	if h := sum.H; h != nil { // It may be much larger than the deltas.
		return dec.charge(2 * histogramExpansion * (len(h.PositiveBuckets) + len(h.NegativeBuckets)))
	}
	return nil
}

// rejectUnlessCounted rejects the late deltas of one millisecond, except for retries.
func (b *deltaBatch) rejectUnlessCounted(deltas []delta) error {
	var unknown []delta
	for group := range groupDeltas(deltas, byNanosecond) {
		if !b.recent.isCounted(fingerprintOf(group)) {
			unknown = append(unknown, group...)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	first := unknown[0]
	_, isRemembered := b.recent.origin(sumID{first.hash, first.T})
	switch {
	case isRemembered: // The sample at this timestamp was made of other deltas.
		b.reject(deltaIsLate, unknown...)
	case !first.coversMillisecond(): // Single events often have equal values.
		b.reject(deltaIsAmbiguous, unknown...)
	default:
		return b.rejectUnlessStored(unknown)
	}
	return nil
}

func (b *deltaBatch) reject(explanation string, deltas ...delta) {
	b.t.d.rejected.add(reasonLateDelta, len(deltas), "delta for series %v at %d %s", deltas[0].labels, deltas[0].T, explanation)
	for _, d := range deltas {
		b.t.reject(d.labels, d.point)
	}
}

// rejectUnlessStored judges late deltas of one millisecond that this node does not remember, by the
// stored samples. Those show by how much the sum rose, but not the start of the interval that made
// it rise. So only a delta that starts at the previous sample is certain to be a retry.
func (b *deltaBatch) rejectUnlessStored(deltas []delta) error {
	first, total := deltas[0], totalOf(deltas)
	before, after, err := b.stepAt(first)
	if err != nil {
		return err
	}
	followsPause := before.T < first.ST
	continuesSum := after.Same(accumulate(before, total))
	restartsSum := followsPause && after.Same(total)
	switch {
	case after.T == storage.NoTime, !continuesSum && !restartsSum:
		b.reject(deltaIsLate, deltas...)
	case before.T > first.ST:
		b.reject(deltaOverlaps, deltas...)
	case followsPause && b.t.warning == "":
		b.t.warning = fmt.Sprintf("delta for series %s at %d %s", brief(first.labels), first.T, deltaMayBeLate)
	}
	return nil
}

// stepAt returns the sample of a series at the end of d, and the sample before that one. A missing
// sample has the timestamp storage.NoTime.
func (b *deltaBatch) stepAt(d delta) (before, after storage.Sample, err error) {
	after, err = b.stored(d.labels, d.T)
	if err != nil || after.T == storage.NoTime {
		return after, after, err
	}
	// A delta usually starts at the previous sample, which saves the wider search.
	widest := retryReach.Milliseconds()
	for _, reach := range []int64{min(d.T-d.ST, widest), widest} {
		previous, _, err := b.o.cfg.FSM.Storage().Around(d.labels, d.T, reach)
		if err != nil {
			return before, after, err
		}
		before, err = b.stored(d.labels, previous)
		if err != nil || before.T != storage.NoTime {
			return before, after, err
		}
	}
	before, err = b.stored(d.labels, d.ST) // The interval may exceed the search.
	return before, after, err
}

// stored returns the sample of a series at t, or one with the timestamp storage.NoTime.
func (b *deltaBatch) stored(ls labels.Labels, t int64) (storage.Sample, error) {
	none := storage.Sample{T: storage.NoTime}
	if t == storage.NoTime {
		return none, nil
	}
	x, found, err := b.o.cfg.FSM.Storage().Lookup(nil, ls, t)
	if !found {
		return none, err
	}
	return x, err
}

// uncanceledProposer gives up on a proposal only at its deadline, after which the leader no longer
// hands it to Raft. A canceled proposal could still enter the log after the next request's barrier.
type uncanceledProposer struct{ fsm.Proposer }

func (p uncanceledProposer) ProposeWith(ctx context.Context, data []byte, mode entry.Mode) (fsm.Result, error) {
	deadline, _ := ctx.Deadline()
	ctx, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()
	return p.Proposer.ProposeWith(ctx, data, mode)
}
