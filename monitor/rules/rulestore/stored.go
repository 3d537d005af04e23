// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"encoding/json"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

var (
	// Stored holds the groups in the replicated key-value store, by ID.Key. It decodes only the
	// fields that evaluation needs, so its groups are flattened.
	Stored = kv.BindJSONMap[Group](kv.StoredRuleGroups)
	// records decodes the same values in full.
	records = kv.BindJSONMap[record](kv.StoredRuleGroups)
)

// record is the stored form of a group. GroupLabels does not change the rules that are evaluated.
type record struct {
	Group
	GroupLabels groupLabels `json:"group_labels,omitzero"`
}

func (r record) size() int {
	b, _ := json.Marshal(r) // No field can fail to encode.
	return len(b)
}

// List returns the stored groups of a namespace, sorted by ID. An empty namespace selects all.
func List(r kv.Reader, namespace string) ([]Group, error) { return Select(r, ID{Namespace: namespace}) }

// Select returns the stored groups that id selects, sorted by ID.
func Select(r kv.Reader, id ID) ([]Group, error) {
	prefix := records.Prefix()
	if id.Namespace != "" {
		prefix += id.Key()
	}
	groups, values := []Group{}, kv.Snapshot(r.Values(prefix))
	for _, key := range records.IDs(values) {
		if !id.Selects(ParseKey(key)) {
			continue
		}
		stored, _, err := records.Get(values, key)
		if err != nil {
			return nil, err
		}
		stored.labels = stored.GroupLabels
		groups = append(groups, stored.Group)
	}
	return groups, nil
}

// Status reports whether a node has loaded a stored group.
type Status struct {
	ID
	// Error is the reason why the node cannot evaluate the group, or empty if it can.
	Error string `json:"error,omitempty"`
}
