// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"slices"
	"time"
)

const (
	// GracePeriod is how long a replaced policy keeps protecting its samples from removal.
	GracePeriod = 24 * time.Hour
	// maxPrevious limits Grace.Previous, because the log gets a copy of it every minute.
	maxPrevious = 8
)

// State is the replicated state of retention by selector. It is immutable.
//
// Queries follow the policy in effect. A sample is removed only if every policy of the last
// GracePeriod expires it. The samples in between are hidden, and return if the policy is reverted.
type State struct {
	Policy Policy
	Times  Times
	// Grace is nil unless the policy has changed within the last GracePeriod.
	Grace *Grace
}

// Grace describes the samples that are kept after a change of the policy.
type Grace struct {
	// Previous are the replaced policies, oldest first.
	Previous []Previous
	// Removal has, for each rule of the policy in effect, the time before which its samples may be
	// removed. It is never above the rule's cutoff.
	Removal []int64
	// Deferred is the cluster's retention time and cutoff, while a longer rule of a previous policy
	// keeps them from dropping blocks. Otherwise its Retention is 0.
	Deferred Rule
}

// Previous is a replaced policy, which may be the one without rules.
type Previous struct {
	// Policy has the cutoffs that it would have if it were still in effect.
	Policy Policy
	// Longest is the time to which the policy extends the cluster's retention time.
	Longest time.Duration
	// Until is the end of its grace period, in Unix milliseconds.
	Until int64
}

// Previous returns the policies that are in their grace period.
func (s State) Previous() []Previous {
	if s.Grace == nil {
		return nil
	}
	return s.Grace.Previous
}

// Deferred returns Grace.Deferred, and whether it is set.
func (s State) Deferred() (Rule, bool) {
	if s.Grace == nil || s.Grace.Deferred.Retention == 0 {
		return Rule{Cutoff: NoCutoff}, false
	}
	return s.Grace.Deferred, true
}

// Hiding returns the cutoffs that queries follow.
func (s State) Hiding() Policy {
	if r, ok := s.Deferred(); ok && !s.Policy.HasDefault() {
		return append(slices.Clip(s.Policy), r)
	}
	return s.Policy
}

// Removable returns the cutoffs that compactions follow.
func (s State) Removable() Policy {
	if s.Grace == nil {
		return s.Policy
	}
	p := slices.Clone(s.Policy)
	for i := range p {
		p[i].Cutoff = s.Grace.Removal[i]
	}
	return p
}

// Extend is like Policy.Extend, but also respects the previous policies.
func (s State) Extend(limit time.Duration) time.Duration {
	return extendFor(s.Previous(), s.Policy.Extend(limit))
}

func extendFor(previous []Previous, limit time.Duration) time.Duration {
	for _, old := range previous {
		if limit == 0 || old.Longest == Forever {
			return 0
		}
		limit = max(limit, old.Longest)
	}
	return limit
}

// ReplacedBy returns the previous policies once next has replaced the policy of s. until is the end
// of the new grace period.
func (s State) ReplacedBy(next Policy, until int64) []Previous {
	all := slices.DeleteFunc(slices.Clone(s.Previous()), func(old Previous) bool {
		return old.Policy.Hash() == next.Hash() && old.Longest <= next.longest()
	})
	replaced := Previous{Policy: s.Policy, Longest: s.Policy.longest(), Until: until}
	if last := len(all) - 1; len(all) >= maxPrevious {
		// Merging the newest two lets the older ones end on time, however often the policy changes.
		replaced.Policy, replaced.Longest = replaced.Policy.atLeast(all[last].Policy), max(replaced.Longest, all[last].Longest)
		all = all[:last]
	}
	return append(all, replaced)
}

// NewState returns the state of policy p at the time now, in milliseconds. limit is the retention
// time at which the cluster's cutoff would destroy samples, or 0 if it destroys none.
func NewState(p Policy, previous []Previous, limit time.Duration, now int64) State {
	if len(previous) == 0 {
		return State{Policy: p.At(now)}
	}
	g, removable := &Grace{Deferred: Rule{Cutoff: NoCutoff}}, p
	for _, old := range previous {
		old.Policy = old.Policy.At(now)
		g.Previous, removable = append(g.Previous, old), removable.atLeast(old.Policy)
	}
	for _, r := range removable.At(now) {
		g.Removal = append(g.Removal, r.Cutoff)
	}
	if limit = p.Extend(limit); extendFor(previous, limit) != limit {
		g.Deferred = Policy{{Retention: limit}}.At(now)[0]
	}
	return State{Policy: p.At(now), Grace: g}
}

// atLeast returns p with each rule lengthened so that it expires no sample that old keeps. Selectors
// that are not provably disjoint count as overlapping, so a rule may become longer than necessary.
// Only the leader calls it, so its result may change between versions.
func (p Policy) atLeast(old Policy) Policy {
	// The rules of old that may still apply to a series that no earlier rule of p has taken.
	old = append(slices.Clone(old), Rule{Retention: Forever})
	p = slices.Clone(p)
	for i, r := range p {
		s := newSelection(r.Matchers)
		for _, o := range old {
			if !disjoint(r, o) {
				p[i].Retention = max(p[i].Retention, o.Retention)
			}
			if s.within(o) {
				break
			}
		}
		old = slices.DeleteFunc(old, func(o Rule) bool { return newSelection(o.Matchers).within(r) })
	}
	return p
}
