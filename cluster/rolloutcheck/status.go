// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rolloutcheck compares the configuration of each node with the one in effect.
//
// It only reports. The rollout itself is in cluster/rollout, and the validation of files in
// server/configcheck.
package rolloutcheck

import (
	"maps"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/cluster/tally"
)

// maxItems limits the items that are listed for a section, because a job can have thousands of
// static targets.
const maxItems = 10

// Status returns the status of a cluster. members must have been polled for this call, as by
// raftnode.Reporter.PollMembers. The view may be older: a member agrees only if the view has the very report
// that the member has just announced, so a reload that returned before the poll is never missed.
func Status(view *rollout.View, members []peers.Status) rollout.Status {
	c := comparison{view: view, members: members, inEffect: view.Agreed.Effective().Digest()}
	c.machineLocal = map[string]map[rollout.Section][]string{}
	for _, m := range members {
		c.machineLocal[m.ID] = protocol.MachineLocalField.Get(m).Or(nil)
	}
	s := rollout.Status{InEffect: c.inEffect, Agreed: len(members) > 0, Nodes: []rollout.Node{}}
	if len(view.Voters) == 1 && len(members) == 1 {
		s.InEffect = view.Own().Effective().Digest()
	}
	for _, m := range members {
		n := c.node(m)
		s.Nodes, s.Agreed = append(s.Nodes, n), s.Agreed && n.State == rollout.Agrees
	}
	return s
}

// comparison holds the inputs of a Status.
type comparison struct {
	view         *rollout.View
	members      []peers.Status
	inEffect     string
	machineLocal map[string]map[rollout.Section][]string // By member.
}

func (c comparison) node(m peers.Status) rollout.Node {
	n := rollout.Node{ID: m.ID, State: rollout.Agrees}
	if m.Role == peers.RoleUnreachable {
		n.State, n.Detail = rollout.Unreachable, "is unreachable"
		return n
	}
	var pending string
	n.Differences, n.Own, pending = c.compareItems(m)
	n.Differences = append(n.Differences, c.differingSettings(m)...)
	switch {
	case protocol.ReloadFailedField.Get(m).Or(false):
		n.State, n.Detail = rollout.ReloadFailed, "failed its last reload and keeps its previous configuration"
		reason := protocol.ReloadErrorField.Get(m).Or("")
		if reason != "" {
			n.Detail += ": " + reason
		}
	case len(n.Differences) > 0:
		n.State, n.Detail = rollout.Differs, "differs in "+rollout.Format(n.Differences)+explainInheritance(n.Differences)
	case pending != "":
		n.State, n.Detail = rollout.Pending, pending
	case c.retentionUnsettled(m):
		n.State, n.Detail = rollout.Pending, "has other retention limits than another node"
	}
	return n
}

// explainInheritance returns the end of the detail of a node that inherits some of its differences.
func explainInheritance(differences []rollout.Difference) string {
	var names, holders []string
	for _, s := range differences {
		if len(s.InheritedFrom) > 0 {
			names, holders = append(names, s.Name), append(holders, s.InheritedFrom...)
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(holders)
	text := "it " + rollout.ExplainInherited(slices.Compact(holders))
	if len(names) < len(differences) {
		text = "for " + strings.Join(names, ", ") + ", " + text
	}
	return "; " + text
}

// isCurrent reports whether the view has the report that m announced when it was polled.
func (c comparison) isCurrent(m peers.Status) bool {
	summary, ok := protocol.ConfigAttr.Get(m).LastKnown()
	return ok && summary.Loaded == c.view.Members[m.ID].Loaded.Digest()
}

// compareItems compares the items of m with the agreed ones. pending is not empty if the result is
// not final.
func (c comparison) compareItems(m peers.Status) (differences, own []rollout.Difference, pending string) {
	if !c.isCurrent(m) {
		return nil, nil, "is loading its configuration"
	}
	differing, minority := c.view.Differences(m.ID), map[rollout.Section][]string{}
	for section, hashes := range c.view.Members[m.ID].Loaded {
		for id, hash := range hashes {
			if _, isAgreed := c.view.Agreed[section][id]; isAgreed || hash == rollout.Abstain || len(c.view.Voters) == 1 {
				continue
			}
			votes := c.votes(section, id)
			_, hasHeirs := c.view.Inheritance[string(section)].Settings[id]
			if _, decided := tally.MajorityOf(votes); decided && !hasHeirs {
				pending = "has a configuration that the leader has not committed yet"
			} else if len(votes.Votes) >= peers.Majority(votes.Voters) {
				differing[section] = append(differing[section], id)
			} else {
				minority[section] = append(minority[section], id)
			}
		}
	}
	for section, ids := range differing {
		differing[section] = slices.DeleteFunc(ids, func(id string) bool {
			local := c.isMachineLocal(section, id)
			if _, has := c.view.Members[m.ID].Loaded[section][id]; has && local {
				minority[section] = append(minority[section], id)
			}
			return local
		})
	}
	if applied, ok := protocol.ConfigInEffectField.Get(m).LastKnown(); !ok {
		pending = "has no quorum or has not caught up with the leader"
	} else if applied != c.inEffect && c.viewLags() {
		pending = "cannot be compared until node " + c.view.Self + " has caught up; ask another node"
	} else if applied != c.inEffect {
		pending = "is switching to another configuration"
	}
	differences = sections(differing)
	for i, s := range differences {
		differences[i].InheritedFrom = c.view.Inheritance[s.Name].Holders(m.ID, differing[rollout.Section(s.Name)]...)
	}
	return differences, sections(minority), pending
}

// viewLags reports whether the node that answers does not know the configuration in effect, as just
// after a restart.
func (c comparison) viewLags() bool {
	return slices.ContainsFunc(c.members, func(m peers.Status) bool {
		_, known := protocol.ConfigInEffectField.Get(m).LastKnown()
		return m.ID == c.view.Self && !known
	})
}

// isMachineLocal reports whether an item has only machine-local targets on some member, and other
// targets on none. A node that lacks the item cannot tell.
func (c comparison) isMachineLocal(section rollout.Section, id string) (local bool) {
	for _, m := range c.members {
		if _, has := c.view.Members[m.ID].Loaded[section][id]; has {
			if local = slices.Contains(c.machineLocal[m.ID][section], id); !local {
				break
			}
		}
	}
	return local
}

// votes returns the hashes of the voters that have an item.
func (c comparison) votes(section rollout.Section, id string) tally.Tally[string] {
	t := tally.Tally[string]{Voters: len(c.view.Voters)}
	for _, voter := range c.view.Voters {
		if hash := c.view.Members[voter].Loaded[section][id]; hash != rollout.Abstain {
			t.Votes = append(t.Votes, hash)
		}
	}
	return t
}

// sections sorts and shortens lists of item IDs. It omits the static targets of the listed jobs.
func sections(ids map[rollout.Section][]string) (out []rollout.Difference) {
	for _, name := range slices.Sorted(maps.Keys(ids)) {
		items := slices.Sorted(slices.Values(ids[name]))
		if name == rollout.StaticTargets {
			items = slices.DeleteFunc(items, func(id string) bool {
				return slices.Contains(ids[rollout.Jobs], id[:max(0, strings.LastIndex(id, " "))])
			})
		}
		switch {
		case len(items) == 0:
		case items[0] == rollout.Whole:
			out = append(out, rollout.Difference{Name: string(name)})
		default:
			listed := min(len(items), maxItems)
			out = append(out, rollout.Difference{Name: string(name), Items: items[:listed], Omitted: len(items) - listed})
		}
	}
	return out
}
