// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	own "github.com/deucaliondb/deucalion/storage"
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
// With skipPending, it leaves the pending alerts for another call.
func (i *Island) handOverRuleSeries(term context.Context, s *store, o outage, skipPending bool) (err error) {
	ctx, cancel := context.WithTimeout(term, recoveryTimeout)
	defer cancel()
	mint := o.mint(s.episodeStarts())
	for owner, series := range s.newestOwned() {
		b := i.opts.FSM.NewBatch()
		b.SetWriteOptions(entry.WriteOptions{Term: cluster.TermOf(term), Owner: owner})
		for _, x := range series {
			b.Series(x.labels)
			isNewest := x.T > max(b.NewestTime(), mint) && x.T < o.maxt()
			if !isNewest || skipPending && isPendingAlert(x.labels) {
				continue
			}
			samples, readErr := s.reconcileAlert(ctx, i.opts.FSM, x.labels, []own.Sample{x.Sample}, x.T+lookback.Milliseconds())
			err = cmp.Or(err, readErr)
			for _, sample := range samples {
				b.Add(sample)
			}
		}
		_, commitErr := b.Commit(ctx, i.opts.Cluster)
		err = cmp.Or(err, commitErr)
		b.Release()
	}
	return err
}

// newestOwned returns the newest sample of each live rule series, by owner.
func (s *store) newestOwned() map[string][]labeledSample {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string][]labeledSample{}
	for owner, series := range s.owned {
		out[owner] = slices.Collect(maps.Values(series))
	}
	return out
}
