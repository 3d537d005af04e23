// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"github.com/oklog/ulid/v2"
)

// State is the part of the catalog that does not belong to a single block or delete.
type State struct {
	// Clusters are the IDs that this cluster has had, oldest first. A forced recovery adds one.
	Clusters []string `json:"clusters,omitempty"`
	// Created is when the cluster first used the bucket with 0.3.0 or later, in Unix milliseconds.
	Created int64 `json:"created,omitempty"`
	// Listed reports that the bucket has been listed at least once.
	Listed bool `json:"listed,omitempty"`
	// Upgraded reports that the cluster already used the bucket with 0.2.0 or earlier. Its upload
	// position cannot be trusted until Listed is set.
	Upgraded bool `json:"upgraded,omitempty"`
	// AllDeletesKnown reports that, at its upgrade, the cluster still had a record of every delete
	// that it had ever applied.
	AllDeletesKnown bool `json:"all_deletes_known,omitempty"`
	// Dirty are ranges before the upload position whose local samples must be uploaded again.
	Dirty Ranges `json:"dirty,omitempty"`
	// Record is the name of the owner record that the cluster has written to the bucket.
	Record string `json:"record,omitempty"`
	// RecordToken is the random token in the owner record. It distinguishes the cluster's bucket
	// from other buckets in which a misconfigured leader has left a record of the same name.
	RecordToken string `json:"record_token,omitempty"`
	// FencedUntil is the time, in Unix milliseconds, until which no block is marked or deleted
	// because another copy of this cluster has written to the bucket.
	FencedUntil int64 `json:"fenced_until,omitempty"`
	// ClonedScope is the scope of the cluster that this one is a clone of. It is 0 for any other cluster,
	// and once the clone has another bucket or has adopted the blocks.
	ClonedScope Scope `json:"cloned_scope,omitempty,string"`
	// InheritedFor is the scope for which Catalog.InheritedMasks were loaded.
	InheritedFor Scope `json:"inherited_for,omitempty,string"`
	// Gaps are blocks that may belong to the cluster's long-term storage but cannot be queried.
	Gaps []Gap `json:"gaps,omitempty"`
	// Redundant are blocks that have a deletion mark without a proof, and whose samples were all
	// found in other blocks.
	Redundant []ulid.ULID `json:"redundant,omitempty"`
	// ExtraLabels names the additional external labels of blocks that would otherwise match the
	// cluster's labels.
	ExtraLabels []string `json:"extra_labels,omitempty"`
}

// Gap is a block that is excluded from queries.
type Gap struct {
	ULID ulid.ULID `json:"ulid"`
	Range
	// Disputed reports that the block has a deletion mark without a proof, and samples that no
	// other block has. If it is false, the block could not be examined, and Range may be an
	// estimate.
	Disputed bool `json:"disputed,omitempty"`
	// Cause says why the block is excluded. Earlier releases leave it empty.
	Cause string `json:"cause,omitempty"`
	// Group is set if the gap stands for intact blocks that the cluster does not read: those with
	// external labels that it no longer has, or downsampled ones. It identifies all blocks with those
	// labels, of which ULID is one in Range.
	Group       string `json:"group,omitempty"`
	Downsampled bool   `json:"downsampled,omitempty"`
}

// Warning returns the warning for a query that overlaps the gap.
func (g Gap) Warning() string {
	cause := g.Cause
	switch {
	case g.Disputed:
		cause = "an earlier version marked it for deletion, but no other block has all its samples"
	case cause == "":
		cause = "it has an invalid meta.json or could not be examined yet"
	}
	return "block " + g.ULID.String() + " in object storage is left out: " + cause + "; see `deucalion bucket ls`"
}

// Review is an operator's decision on the deletes that were inherited from earlier clusters.
type Review struct {
	// Confirmed and Discarded name the owner records whose deletes were accepted and rejected.
	Confirmed []string `json:"confirmed,omitempty"`
	Discarded []string `json:"discarded,omitempty"`
}

// LabelHistory records the changes of the cluster's external labels.
type LabelHistory struct {
	// Scopes are those that the cluster has had, in the order of their first use.
	Scopes []Scope        `json:"scopes,omitempty"`
	Former []FormerLabels `json:"former,omitempty"`
}

// FormerLabels describes foreign blocks that were part of the cluster's long-term storage until its
// external labels or replica labels changed.
type FormerLabels struct {
	Labels map[string]string `json:"labels"`       // The external labels of such a block.
	Scope  Scope             `json:"scope,string"` // The scope under which the cluster read the blocks.
	// Until is the time of the change, in Unix milliseconds. Blocks that begin later do not count,
	// because another cluster may have taken over the labels.
	Until int64 `json:"until"`
}
