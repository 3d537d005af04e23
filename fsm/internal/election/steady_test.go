// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package election

import (
	"math"
	"math/rand/v2"
	"strconv"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/pairs"
	"github.com/deucaliondb/deucalion/storage"
)

// TestSteadyPath sends mostly regular scrapes to a tracker with the fast path and to one without.
func TestSteadyPath(t *testing.T) {
	series := []labels.Labels{
		labels.FromStrings("__name__", "up"), labels.FromStrings("__name__", "x_total"), labels.FromStrings("__name__", "a:b"),
		labels.FromStrings("__name__", "d_sum"), labels.FromStrings("__name__", "d_count"),
	}
	for seed := range uint64(100) {
		rnd := rand.New(rand.NewPCG(seed, 0))
		trackers := [2]*Tracker{{}, {noFastPath: true}}
		var members [2][]*Member
		for k, tr := range trackers {
			for i, ls := range series {
				members[k] = append(members[k], tr.Join(ls, uint64(i+1), storage.NoTime))
			}
		}
		every, replicas := 1000*(1+rnd.Int64N(60)), 1+rnd.Int64N(3)
		offset := rnd.Int64N(2) * rnd.Int64N(every/replicas)
		for now, n := int64(0), int64(0); n < 600; n++ {
			by := n % replicas
			if by == 0 {
				now += every
			}
			if rnd.IntN(100) == 0 {
				every = 1000 * (1 + rnd.Int64N(60))
			}
			for i := range series {
				x := storage.Sample{T: now + by*offset, V: float64(n + 1)}
				switch rnd.IntN(60) {
				case 0, 1:
					continue
				case 2:
					x.V = 0
				case 3:
					x.V = math.Float64frombits(value.StaleNaN)
				case 4:
					x.T += (rnd.Int64N(5) - 3) * every
				}
				var got [2]string
				for k, tr := range trackers {
					verdict, released := tr.Observe(members[k][i], x, pairs.Replica(by+1), now, now)
					got[k] = strconv.Itoa(int(verdict))
					for _, r := range released {
						got[k] += " " + strconv.FormatUint(r.Member.ID, 10) + "@" + strconv.FormatInt(r.T, 10)
					}
				}
				if got[0] != got[1] {
					t.Fatalf("seed %d, scrape %d: verdict and releases are %q, but %q without the fast path", seed, n, got[0], got[1])
				}
			}
			if n%20 == 0 {
				require.Equal(t, trackers[1].Encode(), trackers[0].Encode(), "seed %d, scrape %d", seed, n)
			}
		}
	}
}
