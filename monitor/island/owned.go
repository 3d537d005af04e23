// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"math"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// ownedLocked returns the live series of a rule group, which starts with those that it has in state.
func (s *store) ownedLocked(state *fsm.FSM, owner string) map[uint64]labeledSample {
	if s.owned[owner] == nil {
		s.owned[owner] = map[uint64]labeledSample{}
		for _, ls := range state.Owned(owner, math.MaxInt64) {
			s.owned[owner][ls.Hash()] = labeledSample{labels: ls}
		}
	}
	return s.owned[owner]
}

// trackOwner records x as the newest sample of its series, if it comes from a rule.
func (a *localAppender) trackOwner(x labeledSample) {
	if !a.fromRule {
		return
	}
	a.store.mu.Lock()
	defer a.store.mu.Unlock()
	owned := a.store.ownedLocked(a.island.opts.FSM, a.claim.Owner)
	if x.IsStale() {
		delete(owned, x.labels.Hash())
	} else {
		owned[x.labels.Hash()] = x
	}
}

// handOverRuleSeries commits the newest sample of each live rule series of the outage, unless the
// leader has continued the series. Unlike an import, that makes the rule group own the series, so the
// group's next evaluation either continues it or marks it stale.
func (i *Island) handOverRuleSeries(term context.Context, s *store, o outage) (err error) {
	var batches []*fsm.Batch
	s.mu.Lock()
	for owner, series := range s.owned {
		b := i.opts.FSM.NewBatch()
		b.SetWriteOptions(entry.WriteOptions{Term: cluster.TermOf(term), Owner: owner})
		for _, x := range series {
			b.Series(x.labels)
			if x.T > max(b.NewestTime(), o.mint()) && x.T < o.maxt() {
				b.Add(x.Sample)
			}
		}
		batches = append(batches, b)
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(term, recoveryTimeout)
	defer cancel()
	for _, b := range batches {
		_, commitErr := b.Commit(ctx, i.opts.Cluster)
		err = cmp.Or(err, commitErr)
		b.Release()
	}
	return err
}
