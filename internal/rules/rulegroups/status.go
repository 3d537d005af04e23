// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulegroups

// Status reports whether a node has loaded a stored group.
type Status struct {
	ID
	// Error is the reason why the node cannot evaluate the group, or empty if it can.
	Error string `json:"error,omitempty"`
}
