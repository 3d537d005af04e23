// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"maps"
)

// NextRecord returns the inheritance record that the leader should commit for a section.
func (v *View) NextRecord(section Section, committed Config) InheritedRecord {
	voters := make([]InheritingVoter, len(v.Voters))
	for i, node := range v.Voters {
		voters[i].ID = node
		m := v.Members[node]
		if hashes, loaded := m.Loaded[section]; loaded && m.Current {
			voters[i].Directory, voters[i].Values = v.Directories[node], InheritedValues(hashes)
		}
	}
	inEffect := maps.Clone(committed[section])
	maps.DeleteFunc(inEffect, func(_, hash string) bool { return hash == Removed })
	return v.Inheritance[string(section)].Next(voters, InheritedValues(inEffect))
}

// Inherits reports whether a node lacks a vote of its own on a setting. See inherited*.go.
func (v *View) Inherits(node, group, name string) bool {
	_, inherits := v.inherited(node, group, name)
	return inherits
}

func (v *View) inherited(node, group, name string) (string, bool) {
	voter := InheritingVoter{ID: node, Directory: v.Directories[node]}
	return v.Inheritance[group].Inherited(voter, name, v.Agreed[Section(group)][name])
}
