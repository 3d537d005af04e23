// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/rules"
)

// A group of a rule file is identified by its name, because the path can differ between nodes and
// change over time. Its replicated state stays under the key that the group had when it was first
// evaluated, its "state key". Groups with the same name are told apart by their series and their
// paths.

// fileGroups returns the groups of the rule files, by groupKey.
func (s *ruleSet) fileGroups() map[string]rulefmt.RuleGroup {
	out := map[string]rulefmt.RuleGroup{}
	for file, content := range s.groups {
		for _, g := range content.Groups {
			out[rules.GroupKey(file, g.Name)] = g
		}
	}
	return out
}

// movesGroup reports whether a group has another path in next than in running.
func movesGroup(running, next ruleSet) bool {
	before, after := running.fileGroups(), next.fileGroups()
	removed := map[string]bool{}
	for key, g := range before {
		if _, kept := after[key]; !kept {
			removed[g.Name] = true
		}
	}
	for key, g := range after {
		if _, existed := before[key]; !existed && removed[g.Name] {
			return true
		}
	}
	return false
}

// assignStateKeys sets next.stateKeys. old is nil at the start of the term.
func (t *term) assignStateKeys(old, next *sources) {
	var keys map[string]string
	if old == nil {
		positions := t.positions()
		maps.DeleteFunc(positions, func(key string, p position) bool { return p.Stored || next.isStored[key] })
		keys = matchStateKeys(t.config.Load().fileGroups(), slices.Collect(maps.Keys(positions)), t.recordedRules)
	} else {
		keys = old.stateKeys
	}
	next.stateKeys = map[string]string{}
	taken := map[string]bool{}
	for group, key := range keys {
		if _, exists := next.isStored[group]; exists {
			next.stateKeys[group], taken[key] = key, true
		}
	}
	for group := range next.isStored {
		if next.stateKeys[group] != "" {
			continue
		}
		key := group
		for taken[key] { // By a group that has moved away from this path.
			key = "+" + key
		}
		next.stateKeys[group], taken[key] = key, true
	}
}

// stateKey returns the state key of the group with the given groupKey.
func (t *term) stateKey(group string) string { return cmp.Or(t.sources.Load().stateKeys[group], group) }

// recordedRules returns the names of the rules that have live series under a state key.
func (t *term) recordedRules(key string) map[string]bool {
	names := map[string]bool{}
	for _, ls := range t.ruler.opts.State.Owned(ownerName(key), math.MaxInt64) {
		names[ruleOf(ls)] = true
	}
	return names
}

// keyMatch is a state key that has the name of a group.
type keyMatch struct {
	group, key string
	evidence   int // The result of weighMatch.
	suffix     int // The length of the common suffix of group and key.
}

// matchStateKeys gives each group the best of the existing keys with its name, and each key to at
// most one group. The groups and the result are indexed by groupKey.
func matchStateKeys(groups map[string]rulefmt.RuleGroup, keys []string, recordedRules func(key string) map[string]bool) map[string]string {
	byName := map[string][]string{}
	for group, g := range groups {
		byName[g.Name] = append(byName[g.Name], group)
	}
	var matches []keyMatch
	for _, key := range keys {
		var namesakes []string
		for i, c := range key {
			if c == ';' { // Both a path and a name can contain the separator.
				namesakes = append(namesakes, byName[key[i+1:]]...)
			}
		}
		var recorded map[string]bool
		if !slices.Equal(namesakes, []string{key}) { // The usual case needs no series.
			recorded = recordedRules(key)
		}
		for _, group := range namesakes {
			matches = append(matches, keyMatch{group, key, weighMatch(groups[group], group == key, recorded), commonSuffix(group, key)})
		}
	}
	slices.SortFunc(matches, func(a, b keyMatch) int {
		return cmp.Or(b.evidence-a.evidence, b.suffix-a.suffix, cmp.Compare(a.group, b.group), cmp.Compare(a.key, b.key))
	})
	out, taken := map[string]string{}, map[string]bool{}
	for _, m := range matches {
		if out[m.group] == "" && !taken[m.key] {
			out[m.group], taken[m.key] = m.key, true
		}
	}
	return out
}

// weighMatch returns the number of rules of g that have series under a key. The same path outweighs
// any number, unless all series are from other rules.
func weighMatch(g rulefmt.RuleGroup, samePath bool, recorded map[string]bool) (evidence int) {
	for _, r := range g.Rules {
		if recorded[cmp.Or(r.Record, r.Alert)] {
			evidence++
		}
	}
	if samePath && (evidence > 0 || len(recorded) == 0) {
		return math.MaxInt32
	}
	return evidence
}

func commonSuffix(a, b string) (length int) {
	for length < min(len(a), len(b)) && a[len(a)-1-length] == b[len(b)-1-length] {
		length++
	}
	return length
}
