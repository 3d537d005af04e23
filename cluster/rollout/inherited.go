// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/tally"
)

// InheritedValues holds the values of a group of settings, by name. "" means that a setting is absent.
type InheritedValues map[string]string

// InheritingVoter is a voter's report on a group of settings.
type InheritingVoter struct {
	ID string
	// Directory identifies the voter's data directory. It is "" if Values is unknown, because the
	// voter does not respond or has not loaded the group yet.
	Directory string
	Values    InheritedValues
}

func (v InheritingVoter) reported() bool { return v.Directory != "" }

func (v InheritingVoter) has(name, value string) bool { return v.reported() && v.Values[name] == value }

// InheritedRecord says which voters inherit which settings of a group. It is immutable, and its
// encoding is stored. Under the zero InheritedRecord, every voter has its own vote.
type InheritedRecord struct {
	// Directories holds the data directory of each voter whose values have been compared with those
	// in effect. It is "" for a founding voter that has not reported yet.
	Directories map[string]string `json:"directories"`
	// Settings holds the settings that have heirs, by name.
	Settings map[string]Setting `json:"settings,omitempty"`
}

// Setting is a setting that some voters inherit.
type Setting struct {
	Value string   `json:"value"` // The vote of the heirs.
	Heirs []string `json:"heirs"`
	// Holders are the voters that had Value in their latest report.
	Holders []string `json:"holders,omitempty"`
	// Former is set if Value has outlasted its holders, and lists them. See Guard.Outlasts.
	Former []string `json:"former,omitempty"`
}

// Exists reports whether the leader has written the record.
func (r InheritedRecord) Exists() bool { return r.Directories != nil }

// isNew reports whether v has joined, or has lost its data, since the record was written.
func (r InheritedRecord) isNew(v InheritingVoter) bool {
	directory, known := r.Directories[v.ID]
	replaced := v.reported() && directory != "" && directory != v.Directory
	return r.Exists() && (!known || replaced)
}

// Inherited returns the value that replaces v's vote on a setting, or false if v has its own vote.
// A voter that the record does not know yet inherits everything, so no tally can see its own values
// before the leader has compared them.
func (r InheritedRecord) Inherited(v InheritingVoter, name, inEffect string) (value string, ok bool) {
	if r.isNew(v) {
		return inEffect, true
	}
	s := r.Settings[name]
	return s.Value, slices.Contains(s.Heirs, v.ID)
}

// Holders returns the current or former voters from which a node inherits any of the given
// settings, sorted.
func (r InheritedRecord) Holders(node string, names ...string) (holders []string) {
	for _, name := range names {
		if s := r.Settings[name]; slices.Contains(s.Heirs, node) {
			holders = slices.Concat(holders, s.Holders, s.Former)
		}
	}
	slices.Sort(holders)
	return slices.Compact(holders)
}

// Release returns r without the given settings, so that their heirs gain their votes.
func (r InheritedRecord) Release(names []string) InheritedRecord {
	r.Settings = maps.Clone(r.Settings)
	maps.DeleteFunc(r.Settings, func(name string, _ Setting) bool { return slices.Contains(names, name) })
	return r
}

// Guard restricts the inheritance of a setting that can destroy data. The zero Guard does not.
type Guard struct {
	// KeepsAll reports whether a value keeps all the data that another value keeps.
	KeepsAll func(value, other string) bool
	// Outlasts is set if the value stays in effect when its last holder is gone. A lost disk is no
	// decision to delete samples, so an heir that would keep less goes on inheriting.
	Outlasts bool
}

// mayFollow reports whether the heirs may follow the established voters to another value. Those may
// be a single node with a typo, so a value that keeps less needs a majority of all voters that is
// configured to drop that data too.
func (g Guard) mayFollow(name, value, inEffect string, voters []InheritingVoter) bool {
	if g.KeepsAll == nil {
		return true
	}
	consents := func(v InheritingVoter) bool { return v.reported() && g.KeepsAll(value, v.Values[name]) }
	majorityConsents := tally.Tally[InheritingVoter]{Voters: len(voters), Votes: voters}.Holds(consents)
	return majorityConsents || g.KeepsAll(value, inEffect)
}

// mayRelease reports whether an heir gains its vote on a setting that has no holder left.
func (g Guard) mayRelease(name, inEffect string, heir InheritingVoter) bool {
	if inEffect == "" || !g.Outlasts {
		return true
	}
	return heir.reported() && g.KeepsAll(heir.Values[name], inEffect)
}

// Next returns the record that should replace r, given all voters, and the values in effect and the
// guards by name. The voters of the first record all have their own votes, which covers both a
// bootstrap and an upgrade.
func (r InheritedRecord) Next(voters []InheritingVoter, inEffect InheritedValues, guards map[string]Guard) InheritedRecord {
	known := slices.DeleteFunc(slices.Clone(voters), r.isNew)
	// New voters wait for the report of a known one, whose values may not be in effect yet.
	canCompare := len(known) == 0 || slices.ContainsFunc(known, InheritingVoter.reported)
	joined := slices.DeleteFunc(slices.Clone(voters), func(v InheritingVoter) bool { return !canCompare || !v.reported() || !r.isNew(v) })

	next := InheritedRecord{Directories: map[string]string{}}
	for _, v := range slices.Concat(known, joined) {
		next.Directories[v.ID] = r.Directories[v.ID]
		if v.reported() {
			next.Directories[v.ID] = v.Directory
		}
	}
	names := slices.Collect(maps.Keys(r.Settings))
	if len(joined) > 0 {
		names = slices.AppendSeq(names, maps.Keys(inEffect))
		for _, v := range voters {
			names = slices.AppendSeq(names, maps.Keys(v.Values))
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		s := r.nextSetting(name, inEffect[name], voters, known, joined, guards[name])
		if len(s.Heirs) == 0 {
			continue
		}
		if next.Settings == nil {
			next.Settings = map[string]Setting{}
		}
		next.Settings[name] = s
	}
	return next
}

// nextSetting decides one setting. known are the voters in r that remain, and joined are the new ones.
func (r InheritedRecord) nextSetting(name, inEffect string, voters, known, joined []InheritingVoter, guard Guard) Setting {
	last, hadHeirs := r.Settings[name]
	var established []InheritingVoter
	heirs := slices.Clone(joined)
	for _, v := range known {
		if slices.Contains(last.Heirs, v.ID) {
			heirs = append(heirs, v)
		} else {
			established = append(established, v)
		}
	}
	successor, hasSuccessor := majority(established, name)
	if hadHeirs && hasSuccessor && successor == last.Value {
		inEffect = successor // If it is not in effect yet, it is about to be.
	}
	if !hadHeirs || last.Value != inEffect {
		last.Former = nil
		last.Holders = slices.Collect(maps.Keys(r.Directories)) // Any voter may have the value.
	}
	holderRemains := slices.ContainsFunc(established, func(v InheritingVoter) bool {
		return v.has(name, inEffect) || !v.reported() && slices.Contains(last.Holders, v.ID)
	})
	holderLeft := len(established) == 0 || len(last.Former) > 0 || slices.ContainsFunc(last.Holders, func(id string) bool {
		return !slices.ContainsFunc(known, func(v InheritingVoter) bool { return v.ID == id })
	})
	heirHasValue := slices.ContainsFunc(heirs, func(v InheritingVoter) bool { return v.has(name, inEffect) })

	next := Setting{Value: inEffect}
	switch {
	case holderRemains:
	case hasSuccessor && !holderLeft: // The established voters have changed the value.
		if guard.mayFollow(name, successor, inEffect, voters) {
			next.Value = successor
		}
	case heirHasValue:
	case holderLeft:
		heirs = slices.DeleteFunc(heirs, func(v InheritingVoter) bool { return guard.mayRelease(name, inEffect, v) })
		next.Former = slices.Sorted(slices.Values(slices.Concat(last.Former, last.Holders)))
	case !hadHeirs: // There is nobody to inherit from.
		return Setting{}
	}
	for _, v := range established {
		if v.has(name, next.Value) || !v.reported() && slices.Contains(last.Holders, v.ID) {
			next.Holders = append(next.Holders, v.ID)
		}
	}
	for _, v := range heirs {
		if v.has(name, next.Value) {
			next.Holders = append(next.Holders, v.ID)
		} else {
			next.Heirs = append(next.Heirs, v.ID)
		}
	}
	slices.Sort(next.Holders)
	slices.Sort(next.Heirs)
	return next
}

func majority(voters []InheritingVoter, name string) (string, bool) {
	t := tally.Tally[string]{Voters: len(voters)}
	for _, v := range voters {
		if v.reported() {
			t.Votes = append(t.Votes, v.Values[name])
		}
	}
	return tally.MajorityOf(t)
}
