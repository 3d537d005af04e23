// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rollout

import (
	"slices"
	"strings"
)

// The groups of settings, besides one for each Section. The names are stored.
const (
	// Flags holds the single cluster-wide values, by the name of their flag or configuration field.
	Flags = "flags"
	// ExternalLabels holds the external labels, by label name.
	ExternalLabels = "global.external_labels"
	// BucketIdentity has the one setting BucketFlag: whether the node's bucket holds the cluster's
	// owner record. Bucket configurations cannot be compared, because they may differ in credentials.
	BucketIdentity = "bucket"
)

// BucketFlag is the name of the setting in Flags that says whether the cluster has a bucket.
const BucketFlag = "objstore.config-file"

// InheritedRecords holds the InheritedRecord of each group.
type InheritedRecords map[string]InheritedRecord

// InheritedBy returns the sorted names of the flags and sections in which a node inherits something.
func (rs InheritedRecords) InheritedBy(node string) []string {
	return rs.names(func(s Setting) bool { return slices.Contains(s.Heirs, node) })
}

// HeldOnlyBy returns the sorted names of the flags and sections that heirs inherit from one node
// alone.
func (rs InheritedRecords) HeldOnlyBy(node string) []string {
	return rs.names(func(s Setting) bool { return slices.Equal(s.Holders, []string{node}) })
}

func (rs InheritedRecords) names(match func(Setting) bool) (names []string) {
	for group, r := range rs {
		for name, s := range r.Settings {
			if group != Flags && group != BucketIdentity {
				name = group
			}
			if match(s) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// ExplainInherited tells an operator what an heir waits for. The text continues a sentence whose subject is
// the heir.
func ExplainInherited(holders []string) string {
	return "inherits from " + strings.Join(holders, ", ") + " and has no vote on this until it matches"
}
