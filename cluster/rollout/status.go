// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"fmt"
	"strings"
)

// State says how a node's files relate to the configuration in effect.
type State string

// The states of a node.
const (
	Agrees       State = "agrees"
	Differs      State = "differs"
	ReloadFailed State = "reload_failed"
	Pending      State = "pending" // The outcome will be known without an operator's help.
	Unreachable  State = "unreachable"
)

// Status is the field "configuration" of /api/v1/cluster.
type Status struct {
	// InEffect identifies the agreed configuration. It is "" while none is agreed.
	InEffect string `json:"in_effect"`
	// Version is the current pushed configuration. It is 0 if there is none, or no node follows pushes.
	Version uint64 `json:"version,omitempty"`
	// Agreed is true if every member agrees.
	Agreed bool   `json:"agreed"`
	Nodes  []Node `json:"nodes"`
}

// Node is the part of a Status that concerns one member.
type Node struct {
	ID    string `json:"id"`
	State State  `json:"state"`
	// Version is the pushed configuration that the node runs, or 0. It is nil if the node reads files.
	Version *uint64 `json:"version,omitempty"`
	// Detail explains any state but Agrees. It continues a sentence that starts with the node's ID.
	Detail string `json:"detail,omitempty"`
	// Differences lists the sections and cluster-wide settings that differ from those in effect.
	Differences []Difference `json:"differences,omitempty"`
	// Own lists the items that only a minority has, and the machine-local ones with other settings.
	// They do not count as differences, because a node may have them on purpose.
	Own []Difference `json:"own,omitempty"`
}

// Difference names a section of the configuration or a cluster-wide setting, and some of its items.
type Difference struct {
	Name    string   `json:"section"`
	Items   []string `json:"items,omitempty"`
	Omitted int      `json:"omitted,omitempty"` // The number of further items.
	// InheritedFrom lists the voters that have the values in effect, if the node has no vote on them.
	InheritedFrom []string `json:"inherited_from,omitempty"`
}

// Format returns a list of sections as text, such as "rule_files, scrape_configs (api, web)".
func Format(sections []Difference) string {
	var parts []string
	for _, s := range sections {
		switch items := strings.Join(s.Items, ", "); {
		case s.Omitted > 0:
			parts = append(parts, fmt.Sprintf("%s (%s and %d more)", s.Name, items, s.Omitted))
		case items != "":
			parts = append(parts, fmt.Sprintf("%s (%s)", s.Name, items))
		default:
			parts = append(parts, s.Name)
		}
	}
	return strings.Join(parts, ", ")
}
