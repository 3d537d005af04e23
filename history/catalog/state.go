// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package catalog

import "github.com/oklog/ulid/v2"

// State is the part of the catalog that does not belong to a single block or delete. It exists
// from entry.LevelOwnership on.
type State struct {
	// Clusters are the IDs that this cluster has had, oldest first. A forced recovery adds one.
	Clusters []string `json:"clusters,omitempty"`
	// Created is when the cluster first used the bucket at this level, in Unix milliseconds.
	Created int64 `json:"created,omitempty"`
	// Listed reports that the bucket has been listed at least once.
	Listed bool `json:"listed,omitempty"`
	// Upgraded reports that the cluster used the bucket below entry.LevelOwnership. Its upload
	// position cannot be trusted until the bucket is Listed.
	Upgraded bool `json:"upgraded,omitempty"`
	// AllDeletesKnown reports that an Upgraded cluster still knew every delete that it had applied.
	AllDeletesKnown bool `json:"all_deletes_known,omitempty"`
	// Dirty are ranges before the upload position whose local samples must be uploaded again.
	Dirty Ranges `json:"dirty,omitempty"`
	// Record is the name of the owner record that the cluster has written to the bucket.
	Record string `json:"record,omitempty"`
	// RecordToken is the random token in that record. It distinguishes the bucket from others in which
	// a misconfigured leader has left a record of the same name.
	RecordToken string `json:"record_token,omitempty"`
	// FencedUntil is the time, in Unix milliseconds, before which nothing is marked or deleted,
	// because another copy of this cluster wrote to the bucket.
	FencedUntil int64 `json:"fenced_until,omitempty"`
	// InheritedFor is the scope for which Catalog.InheritedMasks were loaded.
	InheritedFor Scope `json:"inherited_for,omitempty,string"`
	// Gaps are blocks that may belong to the history but cannot be queried.
	Gaps []Gap `json:"gaps,omitempty"`
	// Redundant are blocks with an unproven deletion mark whose samples were found in other blocks.
	Redundant []ulid.ULID `json:"redundant,omitempty"`
	// ExtraLabels name the labels that alone keep some blocks from matching the cluster's labels.
	ExtraLabels []string `json:"extra_labels,omitempty"`
}

// Gap is a block that is left out of queries.
type Gap struct {
	ULID ulid.ULID `json:"ulid"`
	Range
	// Disputed reports that the block has an unproven deletion mark and samples that no other block
	// has. Otherwise the block could not be examined, and Range may be an estimate.
	Disputed bool `json:"disputed,omitempty"`
}

// Warning describes the gap to a user whose query overlaps it.
func (g Gap) Warning() string {
	if g.Disputed {
		return "block " + g.ULID.String() + " in object storage is left out: an earlier version marked it for deletion, but no other block has all its samples; see `deucalion bucket ls`"
	}
	return "block " + g.ULID.String() + " in object storage is left out: it has an invalid meta.json or could not be examined yet; see `deucalion bucket ls`"
}

// Review is an operator's decision on the deletes that were inherited from earlier clusters.
type Review struct {
	// Confirmed and Discarded name owner records.
	Confirmed []string `json:"confirmed,omitempty"`
	Discarded []string `json:"discarded,omitempty"`
}
