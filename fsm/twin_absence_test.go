// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"

	"github.com/stretchr/testify/require"
)

// An absentee is a replica that misses parts of the log. Unlike the other replicas, it has never
// applied the entries that a snapshot gives it, so nothing can be left over from them.
const numAbsentees = 3

func (w *twin) startAbsentees(seed uint64) {
	w.absenceRNG = rand.New(rand.NewPCG(seed, math.MaxUint64))
	for i := range numAbsentees {
		s := schedule{name: fmt.Sprint("absentee-", i), freeze: 20, flush: 40, compact: 20, resolve: 20, snapshot: 60}
		r := &replica{schedule: s, dir: filepath.Join(w.dir, s.name)}
		r.f = w.open(r, "")
		w.absentees = append(w.absentees, r)
	}
}

// stepAbsentees lets some absentees return briefly, or lose their log or their disk. Any maintenance
// may follow before they apply the next entry.
func (w *twin) stepAbsentees() {
	// With their own generator, the absentees do not change the log of a seed.
	defer func(rng *rand.Rand) { w.rng = rng }(w.rng)
	w.rng = w.absenceRNG
	for _, r := range w.absentees {
		var installed bool
		switch k := between(w, 0, 99); {
		case k < 20:
			installed = w.catchUpFromSnapshot(r)
		case k < 26:
			w.replay(r, r.applied(), between(w, r.applied(), len(w.log)))
		case k < 28:
			w.restartWithoutLog(r)
		case k < 29:
			r.snaps = nil
			w.restartWithoutLog(r)
		default:
			continue
		}
		w.checkInstalled(r, snap{index: r.applied()})
		w.disturb(r)
		if installed && r.taken != nil {
			w.events["snapshot right after a catch-up"]++
		}
		w.persist(r)
	}
}

func (r *replica) applied() int {
	index, _ := r.f.Applied()
	return int(index)
}

// newestSnap returns the snapshot that r would offer as the leader, or a zero value.
func (r *replica) newestSnap() snap {
	if len(r.snaps) == 0 {
		return snap{}
	}
	return r.snaps[len(r.snaps)-1]
}

// catchUpFromSnapshot installs the newest snapshot of a random replica that is ahead of r, and
// reports whether there is one.
func (w *twin) catchUpFromSnapshot(r *replica) bool {
	isBehind := func(from *replica) bool { return from.newestSnap().index <= r.applied() }
	sources := slices.DeleteFunc(slices.Clone(w.absentees), isBehind)
	if len(sources) > 0 && w.chance(70) {
		w.events["catch-up from a replica that has caught up"]++
	} else {
		sources = slices.DeleteFunc(slices.Clone(w.replicas), isBehind)
	}
	if len(sources) == 0 {
		return false
	}
	s := oneOf(w, sources).newestSnap()
	s.dir = w.assemble(r, s)
	require.NoError(w, r.f.Restore(s.dir), r.name)
	r.keep(s)
	return true
}

func (w *twin) restartWithoutLog(r *replica) {
	require.NoError(w, r.f.Close(), r.name)
	r.f = w.open(r, r.newestSnap().dir)
}
