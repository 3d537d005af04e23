// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package expiry

import (
	"cmp"
	"slices"
	"time"
)

// maxPrevious limits Grace.Previous, because the log gets a copy of it every minute.
const maxPrevious = 8

// State is the replicated state of the retention policy and the retention times. It is immutable.
//
// Queries follow the settings in effect. A sample is removed only if all settings of the undo window
// expire it. The samples in between are hidden, and return if the settings are reverted.
type State struct {
	Policy Policy
	Times  Times
	// Grace is nil unless settings that may keep more samples were in effect during the undo window.
	Grace *Grace
}

// Grace describes the samples that are kept after a change of the settings.
type Grace struct {
	// Previous are the replaced settings, oldest first.
	Previous []Previous
	// Removal has, for each rule of the policy in effect, the time before which its samples may be
	// removed. It is never above the rule's cutoff.
	Removal []int64
	// Deferred is the cluster's retention time and cutoff, while previous settings keep the nodes from
	// dropping blocks. Otherwise its Retention is 0.
	Deferred Rule
}

// Previous holds replaced settings.
type Previous struct {
	// Policy has the cutoffs that it would have if it were still in effect.
	Policy Policy
	Times  Times
	// Longest is the longest time for which the policy or the times keep a sample.
	Longest time.Duration
	// Until is the end of the undo window, in Unix milliseconds.
	Until int64
}

// Previous returns the replaced settings whose undo window is still open.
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
	r, deferred := s.Deferred()
	if deferred && !s.Policy.HasDefault() {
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

// longest returns the longest time for which the settings in effect keep a sample.
func (s State) longest() time.Duration { return max(s.Policy.longest(), s.Times.Longest()) }

// KeptLocally returns the age up to which the nodes must keep their blocks. If uploaded is set, it
// returns the age for samples that have been uploaded, which the bucket may keep in their place.
func (s State) KeptLocally(uploaded bool) time.Duration {
	age := s.Times.Local
	for _, old := range s.Previous() {
		// A bucket that was added later has received all the samples that the nodes had.
		bucketHasAll := cmp.Or(old.Times.Bucket, s.Times.Bucket) >= old.Times.Local
		switch {
		case s.Times.Bucket == 0:
			age = max(age, old.Longest)
		case !uploaded || !bucketHasAll:
			age = max(age, old.Times.Local)
		}
	}
	return age
}

// KeptInBucket returns the age up to which the bucket must keep its blocks.
func (s State) KeptInBucket() time.Duration {
	age := max(s.Times.Bucket, s.Policy.longest())
	for _, old := range s.Previous() {
		age = max(age, old.Times.Bucket, old.Policy.longest())
	}
	return age
}

// Reductions describes how the settings in effect can expire samples earlier than the previous ones.
func (s State) Reductions() (changes []string) {
	var longest Times
	for _, old := range s.Previous() {
		usual := old.Times.Usual(old.Policy)
		longest.Local, longest.Bucket = max(longest.Local, usual.Local), max(longest.Bucket, usual.Bucket)
		for _, c := range s.Policy.Reductions(old.rules()) {
			if !slices.Contains(changes, c) {
				changes = append(changes, c)
			}
		}
	}
	return append(s.Times.Usual(s.Policy).Reductions(longest), changes...)
}

// rules returns the policy with a default rule for the retention time, if that is known.
func (old Previous) rules() Policy {
	if old.Policy.HasDefault() || !old.Times.Known() {
		return old.Policy
	}
	return append(slices.Clip(old.Policy), Rule{Retention: old.Longest})
}

// BucketRemoved reports whether the cluster has lost its bucket within the undo window.
func (s State) BucketRemoved() bool {
	return s.Times.Bucket == 0 && slices.ContainsFunc(s.Previous(), func(old Previous) bool { return old.Times.Bucket != 0 })
}

// ReplacedBy returns the previous settings once p and t have replaced those of s. until is the end
// of the new undo window.
func (s State) ReplacedBy(p Policy, t Times, until int64) []Previous {
	replaced := Previous{Policy: s.Policy, Times: s.Times, Longest: s.longest(), Until: until}
	all := append(slices.Clone(s.Previous()), replaced)
	all = slices.DeleteFunc(all, State{Policy: p, Times: t}.keepsAllOf)
	last := len(all) - 1
	if last >= maxPrevious {
		// Merging the newest two lets the older ones end on time, however often the settings change.
		all[last-1] = merge(all[last], all[last-1])
		return all[:last]
	}
	return all
}

// keepsAllOf reports whether the settings in effect are known to keep every sample that old keeps.
func (s State) keepsAllOf(old Previous) bool {
	longerTimes := len(s.Times.Reductions(old.Times)) == 0 && s.longest() >= old.Longest
	longerRules := s.Policy.Hash() == old.Policy.Hash() || s.Policy.Hash() == s.Policy.atLeast(old.Policy).Hash()
	longerWindow := s.Times.UndoWindow >= old.Times.UndoWindow
	return longerTimes && longerRules && longerWindow
}

// merge returns settings that keep every sample that a or b keeps.
func merge(a, b Previous) Previous {
	return Previous{
		Policy: a.Policy.atLeast(b.Policy),
		Times: Times{
			Local: max(a.Times.Local, b.Times.Local), Bucket: max(a.Times.Bucket, b.Times.Bucket),
			UndoWindow: max(a.Times.UndoWindow, b.Times.UndoWindow),
		},
		Longest: max(a.Longest, b.Longest),
		Until:   max(a.Until, b.Until),
	}
}

// NewState returns the state for the settings p and t at the time now, in milliseconds.
func NewState(p Policy, t Times, previous []Previous, now int64) State {
	s := State{Policy: p.At(now), Times: t}
	if len(previous) == 0 {
		return s
	}
	g, removable := &Grace{Deferred: Rule{Cutoff: NoCutoff}}, p
	for _, old := range previous {
		old.Policy = old.Policy.At(now)
		g.Previous, removable = append(g.Previous, old), removable.atLeast(old.Policy)
	}
	for _, r := range removable.At(now) {
		g.Removal = append(g.Removal, r.Cutoff)
	}
	s.Grace = g
	keepsExpiredBlocks := s.KeptLocally(true) > s.longest()
	if keepsExpiredBlocks {
		g.Deferred = Policy{{Retention: s.longest()}}.At(now)[0]
	}
	return s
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
