// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

var steadySeries = []labels.Labels{
	labels.FromStrings("__name__", "up"), labels.FromStrings("__name__", "x_total"), labels.FromStrings("__name__", "a:b"),
	labels.FromStrings("__name__", "d_sum"), labels.FromStrings("__name__", "d_count"),
	labels.FromStrings("__name__", "d_bucket", "le", "+Inf"),
}

// driver uses a tracker like package fsm does. Without slots, no family can become steady.
type driver struct {
	Tracker
	members []*Member
	slots   []Slot
	fast    int // Number of samples that took the fast path.
}

func newDriver(withSlots bool) *driver {
	d := &driver{members: make([]*Member, len(steadySeries))}
	if withSlots {
		d.slots = make([]Slot, len(steadySeries))
	}
	return d
}

func (d *driver) join(i int) {
	d.members[i] = d.Join(steadySeries[i], uint64(i+1), storage.NoTime)
	if d.slots != nil {
		d.members[i].Attach(uint64(i+1), &d.slots[i])
	}
}

type stored struct {
	id, bits uint64
	t        int64
}

func storedOf(released []Release) (out []stored) {
	for _, r := range released {
		out = append(out, stored{r.Member.ID, math.Float64bits(r.V), r.T})
	}
	return out
}

func (d *driver) observe(a arrival) (verdict Verdict, out []stored) {
	if d.members[a.series] == nil {
		d.join(a.series)
	}
	slot := d.members[a.series].slot
	switch slot.Observe(a.T, a.V, a.by, a.at, a.at) {
	case Unsteady:
		var released []Release
		verdict, released = d.Observe(d.members[a.series], a.Sample, a.by, a.at, a.at)
		out = storedOf(released)
		d.fast--
	case HeldDeferred:
		verdict = Deferred
	case Completed:
		for s := slot; len(out) == 0 || s != slot; {
			id, v, next := s.Release()
			out, s = append(out, stored{id, math.Float64bits(v), a.T}), next
		}
	}
	d.fast++
	slices.SortStableFunc(out, func(a, b stored) int { return cmp.Compare(a.id, b.id) })
	return verdict, out
}

func (d *driver) sweep(clock int64) (out []stored) {
	_ = d.Sweep(clock, func(released []Release) error {
		out = append(out, storedOf(released)...)
		return nil
	})
	return out
}

type arrival struct {
	storage.Sample
	at     int64
	series int
	by     Replica
}

// drawArrivals returns mostly regular scrapes of up to three replicas, in order of arrival.
func drawArrivals(rnd *rand.Rand) (all []arrival) {
	every, replicas := 1000*(1+rnd.Int64N(60)), []int64{1, 2, 2, 2, 2, 3}[rnd.IntN(6)]
	if rnd.IntN(10) == 0 {
		every = 2 + rnd.Int64N(2*jitter)
	}
	offset, delay, rarity := rnd.Int64N(3)*rnd.Int64N(every/2), 1+rnd.Int64N(every)/(1+rnd.Int64N(8)), 20+rnd.IntN(600)
	lag, silentUntil := [3]int64{0, rnd.Int64N(2) * rnd.Int64N(2*every)}, [3]int64{}
	for now, n := int64(1e9), 0; n < 300; now, n = now+every, n+1 {
		if rnd.IntN(100) == 0 {
			every = 1000 * (1 + rnd.Int64N(60))
		}
		for by := range replicas {
			if rnd.IntN(rarity) < 3 {
				silentUntil[by] = now + rnd.Int64N(8)*rnd.Int64N(8)*every
			}
			for i := 0; i < len(steadySeries) && now >= silentUntil[by]; i++ {
				a := arrival{Sample: storage.Sample{T: now + by*offset, V: float64(100 + n)}, series: i, by: Replica(by + 1)}
				a.at = a.T + lag[by] + rnd.Int64N(delay)
				switch rnd.IntN(rarity) {
				case 0:
					continue
				case 1:
					a.V = 0
				case 2, 3:
					a.V *= 0.9
				case 4:
					a.V = math.Float64frombits(value.StaleNaN)
				case 5:
					a.T += (rnd.Int64N(9) - 6) * every / 2
				case 6:
					all = append(all, a)
				}
				all = append(all, a)
			}
		}
	}
	slices.SortStableFunc(all, func(a, b arrival) int { return cmp.Compare(a.at, b.at) })
	return all
}

// TestSteadyPath compares a tracker with the fast path to one without.
func TestSteadyPath(t *testing.T) {
	var samples, fast int
	for seed := range uint64(150) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		got, want, clock := newDriver(true), newDriver(false), int64(0)
		for n, a := range drawArrivals(rnd) {
			same := func(name string, f func(*driver) any) {
				if x, y := fmt.Sprint(f(got)), fmt.Sprint(f(want)); x != y {
					t.Fatalf("seed %d, sample %d: %s is %s, but %s without the fast path", seed, n, name, x, y)
				}
			}
			if IsSweepDue(clock, a.at) {
				same("the sweep", func(d *driver) any { return d.sweep(a.at) })
			}
			clock, samples = a.at, samples+1
			same("the verdict", func(d *driver) any { return fmt.Sprint(d.observe(a)) })
			switch choice := rnd.IntN(2000); {
			case choice < 3:
				for _, d := range []*driver{got, want} {
					d.disturb(choice, a)
				}
			case choice < 50:
				s := Selector{End: a.at + rnd.Int64N(100_000)}
				same("the preview", func(d *driver) any { return fmt.Sprint(d.Preview(t.Context(), s)) })
			case choice < 300:
				require.Equal(t, want.Encode(), got.Encode(), "seed %d, sample %d", seed, n)
				same("HasLowerReplica", func(d *driver) any { return d.members[a.series].HasLowerReplica(a.by) })
			}
		}
		fast += got.fast
		for _, m := range got.members {
			if m != nil {
				got.Remove(m)
			}
		}
		require.Zero(t, got.MemoryBytes())
	}
	require.Greater(t, fast, samples/3, "too few samples took the fast path")
}

// disturb changes the state by other means than a sample.
func (d *driver) disturb(choice int, a arrival) {
	switch choice {
	case 0:
		d.Remove(d.members[a.series])
		d.members[a.series] = nil
	case 1:
		d.LowerTimes(a.T - 1)
	default:
		matcher := labels.MustNewMatcher(labels.MatchRegexp, "__name__", "up|d_sum")
		d.Delete(storage.Deletion{Mint: a.T, Maxt: a.at, Selectors: [][]*labels.Matcher{{matcher}}})
	}
}

func TestSteadyStateFitsCacheLines(t *testing.T) {
	require.LessOrEqual(t, unsafe.Sizeof(Slot{}), uintptr(64))
	require.LessOrEqual(t, unsafe.Sizeof(steadyFamily{}), uintptr(64))
}
