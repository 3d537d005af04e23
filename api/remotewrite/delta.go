// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"cmp"
	"hash/maphash"
	"iter"
	"math"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage"
)

// deltaCost is the memory of a delta, its lock and its records, in bytes.
const deltaCost = 320

var fingerprintSeed = maphash.MakeSeed()

// delta is a translated sample that has yet to be added to the sum of its series.
type delta struct {
	storage.Sample
	labels     labels.Labels // without replica labels
	hash       uint64
	replica    uint64 // hash of the replica labels, or 0 unless the sender is an HA replica
	point      int64  // index into pointDetails
	start, end int64  // ST and T in nanoseconds
	exemplars  []exemplar.Exemplar
}

// addDelta validates a delta sample and keeps it for deltaBatch.
func (t *translation) addDelta(ls labels.Labels, x storage.Sample, point int64, exemplars []exemplar.Exemplar) {
	if x.IsStale() { // The data point has no recorded value, so the sum is unchanged.
		return
	}
	// Deltas bypass the election of a replica, which would hold back the standby's sums.
	var replica uint64
	if slices.ContainsFunc(t.replicaLabels, ls.Has) {
		replica = ls.MatchLabels(true, t.replicaLabels...).Hash()
		ls = labels.NewBuilder(ls).Del(t.replicaLabels...).Labels()
	}
	ls = ls.WithoutEmpty()
	t.d.sink.Series(ls)
	switch {
	case x.T > t.d.acceptUpTo:
		t.d.tooNew(x.T)
		t.reject(ls, point)
	case x.H != nil && !t.d.acceptHistogram(x.T, x.H.Schema, x.H):
		t.reject(ls, point)
	default:
		ignoreUnusedScale(x.H)
		t.reserveErr = t.d.charge(deltaCost)
		t.deltas = append(t.deltas, delta{
			Sample: x, labels: ls, hash: ls.Hash(), replica: replica, exemplars: slices.Clone(exemplars),
			point: point, start: t.details[point].start, end: t.details[point].end,
		})
	}
}

// coversMillisecond reports whether the interval of d is so long that its source cannot have
// another such interval that ends in the same millisecond.
func (d delta) coversMillisecond() bool { return d.start != 0 && d.end-d.start >= nanosPerMilli }

func bySeries(a, b delta) int {
	if a.hash != b.hash {
		return cmp.Compare(a.hash, b.hash)
	}
	return labels.Compare(a.labels, b.labels)
}

func byMillisecondAndReplica(a, b delta) int {
	return cmp.Or(cmp.Compare(a.T, b.T), cmp.Compare(a.replica, b.replica))
}

func byNanosecond(a, b delta) int { return cmp.Compare(a.end, b.end) }

func sortDeltas(deltas []delta) {
	slices.SortStableFunc(deltas, func(a, b delta) int {
		return cmp.Or(bySeries(a, b), byMillisecondAndReplica(a, b), byNanosecond(a, b))
	})
}

// groupDeltas yields each run of deltas that compare as equal.
func groupDeltas(deltas []delta, compare func(a, b delta) int) iter.Seq[[]delta] {
	return func(yield func([]delta) bool) {
		first := 0
		for next := 1; next <= len(deltas); next++ {
			if next < len(deltas) && compare(deltas[first], deltas[next]) == 0 {
				continue
			}
			if !yield(deltas[first:next]) {
				return
			}
			first = next
		}
	}
}

// totalOf adds up one or more deltas.
func totalOf(deltas []delta) storage.Sample {
	total := deltas[0].Sample
	for _, d := range deltas[1:] {
		total = accumulate(total, d.Sample)
	}
	return total
}

// fingerprintOf identifies deltas by their series, intervals and values, in any order.
func fingerprintOf(deltas []delta) (fingerprint uint64) {
	var hash maphash.Hash
	for _, d := range deltas {
		hash.SetSeed(fingerprintSeed) // This also resets the hash.
		maphash.WriteComparable(&hash, [...]uint64{d.hash, uint64(d.start), uint64(d.end), math.Float64bits(d.V)})
		if h := d.H; h != nil {
			maphash.WriteComparable(&hash, [...]uint64{h.Count, h.ZeroCount, math.Float64bits(h.Sum)})
			for _, span := range slices.Concat(h.PositiveSpans, h.NegativeSpans) {
				maphash.WriteComparable(&hash, span)
			}
			for _, bucket := range slices.Concat(h.PositiveBuckets, h.NegativeBuckets) {
				maphash.WriteComparable(&hash, bucket)
			}
		}
		fingerprint += hash.Sum64()
	}
	return fingerprint
}

// seriesLocks serializes the requests that share a series, in their order of arrival. The zero
// value is ready to use.
type seriesLocks struct {
	mu sync.Mutex
	// last holds, by series hash, a channel that is closed when the latest request unlocks.
	last map[uint64]chan struct{}
}

// lock waits for the earlier requests that have a series of deltas. Their commitTimeout bounds the
// wait. A request joins all its queues at once, so there are no deadlocks.
func (l *seriesLocks) lock(deltas []delta) (unlock func()) {
	done := make(chan struct{})
	earlier := map[chan struct{}]struct{}{}
	l.mu.Lock()
	if l.last == nil {
		l.last = map[uint64]chan struct{}{}
	}
	for _, d := range deltas {
		if other := l.last[d.hash]; other != nil && other != done {
			earlier[other] = struct{}{}
		}
		l.last[d.hash] = done
	}
	l.mu.Unlock()
	for other := range earlier {
		<-other
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for _, d := range deltas {
			if l.last[d.hash] == done {
				delete(l.last, d.hash)
			}
		}
		close(done)
	}
}
