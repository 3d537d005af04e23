// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"cmp"
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/tally"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// View is one node's immutable view of the cluster's configuration.
type View struct {
	Self   string
	Voters []string
	// Agreed is the committed configuration. It is empty in a single-node cluster, which uses its own
	// files.
	Agreed Config
	// Members holds the live members, including this node.
	Members map[string]Member
	// Directories holds the ID of each live member's data directory.
	Directories map[string]string
	// Inheritance says whose votes are replaced.
	Inheritance InheritedRecords
}

// Member is the configuration of a live member.
type Member struct {
	// Report is empty if the member has loaded nothing yet.
	Report
	// Current is false if the report may be outdated. Such a member does not vote.
	Current bool
}

// Own returns what this node's files say.
func (v *View) Own() Config { return v.Members[v.Self].Loaded }

// Allows reports whether settings with the given hash may be used for an item: they are the agreed
// ones, or none are agreed.
func (v *View) Allows(section Section, id, hash string) bool {
	want, ok := v.Agreed[section][id]
	return !ok || hash == want || hash == Abstain
}

// Outvoted reports whether this node's files have an item with other settings than the agreed ones,
// or an item that the majority has removed.
func (v *View) Outvoted(section Section, id string) bool {
	return !v.Allows(section, id, v.Own()[section][id])
}

// Holders returns the sorted IDs of the live members that have the agreed settings of an item, in
// their files or kept from before a reload. It includes members that have not reported the section
// yet, so that a node that starts first does not take itself for the last resort.
func (v *View) Holders(section Section, id string) (nodes []string) {
	want, ok := v.Agreed[section][id]
	for node, m := range v.Members {
		if hashes, loaded := m.Loaded[section]; ok && (!loaded || hashes[id] == want || m.Kept[section][id] == want) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Confirms reports whether a majority of the voters has or inherits the given hash right now.
// Removed stands for lacking the item. Destroying data requires this, because the committed hash
// may be about to change.
func (v *View) Confirms(section Section, id, hash string) bool {
	return v.votes(section, id).Holds(func(vote string) bool { return vote == hash })
}

// Differences returns the sorted IDs of the items in which a member's files differ from the agreed
// configuration, by section. That includes agreed items that the member lacks, but not items for
// which nothing is agreed.
func (v *View) Differences(node string) map[Section][]string {
	out := map[Section][]string{}
	for section, own := range v.Members[node].Loaded {
		for _, id := range slices.Sorted(maps.Keys(v.Agreed[section])) {
			if !v.Allows(section, id, own.vote(id)) {
				out[section] = append(out[section], id)
			}
		}
	}
	return out
}

func (h Hashes) vote(id string) string {
	if hash, ok := h[id]; ok {
		return hash
	}
	return Removed
}

// Inherits reports whether a node lacks a vote of its own on a setting.
func (v *View) Inherits(node, group, name string) bool {
	_, inherits := v.inherited(node, group, name)
	return inherits
}

func (v *View) inherited(node, group, name string) (string, bool) {
	voter := InheritingVoter{ID: node, Directory: v.Directories[node]}
	return v.Inheritance[group].Inherited(voter, name, v.Agreed[Section(group)][name])
}

// Voter returns a node's report on a section. It has no values if the node cannot vote on them.
func (v *View) Voter(node string, section Section) InheritingVoter {
	m := v.Members[node]
	hashes, loaded := m.Loaded[section]
	if !loaded || !m.Current {
		return InheritingVoter{ID: node}
	}
	return InheritingVoter{ID: node, Directory: v.Directories[node], Values: InheritedValues(hashes)}
}

func (v *View) votes(section Section, id string) tally.Tally[string] {
	t := tally.Tally[string]{Voters: len(v.Voters)}
	for _, node := range v.Voters {
		m := v.Members[node]
		hashes, loaded := m.Loaded[section]
		if !loaded || !m.Current {
			continue
		}
		vote := hashes.vote(id)
		hash, inherits := v.inherited(node, string(section), id)
		if inherits && t.Voters > 1 {
			vote = cmp.Or(hash, Removed)
		}
		t.Votes = append(t.Votes, vote)
	}
	return t
}

// anyVoterHas reports whether the files of a voter have an item, whatever its vote.
func (v *View) anyVoterHas(section Section, id string) bool {
	return slices.ContainsFunc(v.Voters, func(node string) bool { return v.Members[node].Loaded[section].vote(id) != Removed })
}

// Decide returns the changes that the leader should commit, as one log entry:
//
//   - An item gets the hash that a majority has.
//   - An agreed item that a majority lacks becomes Removed.
//   - An item is forgotten when all voters have voted, and either none has it, or there is no
//     majority and none has the agreed settings. Each node then uses its own.
//
// Without a majority, an item keeps its hash.
func (v *View) Decide(committed Config) (changes kv.Changes) {
	items := map[Section]map[string]bool{}
	configs := []Config{committed}
	for _, m := range v.Members {
		configs = append(configs, m.Loaded)
	}
	for _, c := range configs {
		for section, hashes := range c {
			if items[section] == nil {
				items[section] = map[string]bool{}
			}
			for id := range hashes {
				items[section][id] = true
			}
		}
	}
	for section, ids := range items {
		for id := range ids {
			key, have := string(section)+"/"+id, committed[section][id]
			switch want := v.decide(section, id, have); want {
			case have:
			case "":
				kv.AgreedConfig.Delete(&changes, key)
			default:
				kv.AgreedConfig.Set(&changes, key, []byte(want))
			}
		}
	}
	return changes
}

// decide returns the hash that should replace have. Both are "" if nothing is agreed.
func (v *View) decide(section Section, id, have string) string {
	t := v.votes(section, id)
	// A single node commits its configuration only for new nodes to inherit.
	if t.Voters == 1 && len(v.Inheritance) == 0 {
		return ""
	}
	winner, ok := tally.MajorityOf(t)
	complete := len(t.Votes) == t.Voters
	switch {
	case ok && winner == Removed:
		if have == "" || complete && !v.anyVoterHas(section, id) {
			return ""
		}
		return Removed
	case ok && winner != Abstain:
		return winner
	case complete && !slices.Contains(t.Votes, have):
		return ""
	}
	return have
}
