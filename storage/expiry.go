// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"fmt"
	"hash/fnv"
	"slices"
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/selectorset"
)

var allSeries = []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")}

// Expiry is a retention policy in the form of standing deletes, one per rule that has a cutoff.
// Unlike ordinary deletes, they also apply to samples that arrive later. An Expiry is immutable,
// and nil is the one without rules.
type Expiry struct {
	policy  expiry.Policy
	highest int64                   // The highest cutoff.
	rules   func() *selectorset.Set // Returns the selectors of policy.
	deletes []Deletion
	ids     []uint64 // ids[i] is a hash of the selectors and exceptions of deletes[i].

	state     expiry.State
	removable *Expiry // Only used during the undo window.
}

// NewExpiry returns the Expiry for the cutoffs in p.
func NewExpiry(p expiry.Policy) *Expiry { return NewExpiryOf(expiry.State{Policy: p}) }

// NewExpiryOf is like NewExpiry for a whole retention state.
func NewExpiryOf(s expiry.State) *Expiry {
	p := s.Hiding()
	e := &Expiry{policy: p, highest: p.HighestCutoff(), state: s}
	e.rules = sync.OnceValue(func() *selectorset.Set { return selectorsOf(p) })
	if s.Grace != nil {
		e.removable = NewExpiry(s.Removable())
	} else if len(p) == 0 && !s.Times.Known() {
		return nil
	}
	selector := func(r expiry.Rule) []*labels.Matcher {
		if r.IsDefault() {
			return allSeries
		}
		return r.Matchers
	}
	for i, r := range p {
		if r.Cutoff == NoTime {
			continue
		}
		d, id := Deletion{Mint: NoTime, Maxt: r.Cutoff - 1, Selectors: [][]*labels.Matcher{selector(r)}}, fnv.New64a()
		fmt.Fprintln(id, r.Selector())
		// An earlier rule wins, but that only makes a difference if it keeps its series longer.
		for _, earlier := range p[:i] {
			if earlier.Cutoff < r.Cutoff {
				d.Except = append(d.Except, selector(earlier))
				fmt.Fprintln(id, earlier.Selector())
			}
		}
		e.deletes, e.ids = append(e.deletes, d.Indexed()), append(e.ids, id.Sum64())
	}
	return e
}

func selectorsOf(p expiry.Policy) *selectorset.Set {
	selectors := make([][]*labels.Matcher, len(p))
	for i, r := range p {
		selectors[i] = r.Matchers
	}
	return selectorset.New(selectors)
}

// State returns the state from which e was created.
func (e *Expiry) State() expiry.State {
	if e == nil {
		return expiry.State{}
	}
	return e.state
}

// Removable returns the part of e whose samples may be removed from disk. Every node keeps the other
// expired samples, because a revert of the policy makes them visible again.
func (e *Expiry) Removable() *Expiry {
	if e.State().Grace == nil {
		return e
	}
	return e.removable
}

// Policy returns the rules with the cutoffs below which e hides samples.
func (e *Expiry) Policy() expiry.Policy {
	if e == nil {
		return nil
	}
	return e.policy
}

// Hides reports whether the sample of series ls at time t has expired.
func (e *Expiry) Hides(ls labels.Labels, t int64) bool {
	if e == nil || t >= e.highest {
		return false
	}
	rule := e.rules().First(ls)
	return rule >= 0 && t < e.policy[rule].Cutoff
}

// Deletes returns deletes that cover exactly the expired samples. The caller owns the slice.
func (e *Expiry) Deletes() []Deletion {
	if e == nil {
		return nil
	}
	return slices.Clone(e.deletes)
}

// Due returns the deletes of the rules whose cutoff has reached t, and a stamp that identifies them
// regardless of the cutoffs. The stamp is 0 if there are none.
//
// Blocks are immutable, so a block to which none of these deletes applies can keep the stamp as a
// record of that. It then needs neither a rewrite nor any filtering until another rule is due.
func (e *Expiry) Due(t int64) (dels []Deletion, stamp uint64) {
	if e == nil || t > e.highest {
		return nil, 0
	}
	for i, d := range e.deletes {
		if d.Maxt >= t-1 {
			dels, stamp = append(dels, d), stamp+e.ids[i]
		}
	}
	return dels, stamp
}

// Pending returns the deletes that queries must apply to a block that starts at mint. If purged is
// the stamp of Due(dueAt), those deletes are left out. The caller owns the slice.
func (e *Expiry) Pending(mint, dueAt int64, purged uint64) (dels []Deletion) {
	if e == nil || mint >= e.highest {
		return nil
	}
	_, stamp := e.Due(dueAt)
	for _, d := range e.deletes {
		reachesBlock := d.Maxt >= mint
		isDue := d.Maxt >= dueAt-1
		alreadyPurged := isDue && stamp == purged
		if reachesBlock && !alreadyPurged {
			dels = append(dels, d)
		}
	}
	return dels
}

// cutoffs returns the cutoffs of the rules that have one.
func (e *Expiry) cutoffs() (all []int64) {
	for _, d := range e.Deletes() {
		all = append(all, d.Maxt+1)
	}
	return all
}

// Expiry returns the retention policy that is in effect.
func (s *storeState) Expiry() *Expiry { return s.expiry.Load() }

// SetExpiry replaces the retention policy. Queries hide the expired samples from then on, and
// compactions remove the Removable ones. Unless those include all that were removable before, the
// caller must first delete the latter, or leftovers would become visible again. Must be called from
// the apply goroutine.
func (s *Store) SetExpiry(e *Expiry) {
	s.changes.Begin(differences(s.Expiry().Policy(), e.Policy())...)
	defer s.changes.End()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.expiry.Store(e)
	kick(s.kickCompact)
}

// differences returns the time ranges in which two policies may hide different samples.
func differences(a, b expiry.Policy) (ranges []ChangeRange) {
	if a.Hash() != b.Hash() {
		return []ChangeRange{{From: NoTime, To: max(a.HighestCutoff(), b.HighestCutoff())}}
	}
	for i := range a {
		ranges = append(ranges, ChangeRange{From: min(a[i].Cutoff, b[i].Cutoff), To: max(a[i].Cutoff, b[i].Cutoff)})
	}
	return ranges
}
