// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// The series limit, which cluster/capacity derives from the memory of the nodes.
var (
	// CapacityAttr is a node's current capacity.
	CapacityAttr = newAttribute[NodeCapacity]("capacity")

	// SeriesOffendersAttr lists the offenders whose series a node has recently rejected.
	SeriesOffendersAttr = newAttribute[[]fsm.Offender]("series_offenders")
)

// Disk space, which cluster/maintenance measures and cluster/retention frees.
var (
	// BlocksBytesField is the size of a node's blocks.
	BlocksBytesField = newStatusField[int64]("blocks_bytes")

	// MinFreeAttr is a node's cluster.Config.MinFree.
	MinFreeAttr = newAttribute[int64]("min_free_bytes")

	// SpaceRequestAttr is published by a node whose disk is low, or is about to be.
	SpaceRequestAttr = newAttribute[SpaceRequest]("space_request")

	// SizeCutoffAttr is the lowest cutoff that brings a node's blocks within its size limit. A node
	// that is within its limit does not publish it.
	SizeCutoffAttr = newAttribute[int64]("size_cutoff")

	// InheritedSizeAttr is published by a node whose size limit is replaced with an inherited one.
	InheritedSizeAttr = newAttribute[InheritedSize]("inherited_size")

	// PurgedAttr is published by a node that has rewritten its blocks for the latest purge.
	PurgedAttr = newAttribute[Purged]("purged")

	// RetentionPolicyCall returns the retention policy in a node's own files.
	RetentionPolicyCall = newCall[struct{}, expiry.Policy]("retention-policy")
)

// The erasure of deleted samples from snapshots and logs, by cluster/maintenance.
var (
	// HoldsDeletesCall reports whether some work on a node still needs the record of the deletes.
	HoldsDeletesCall = newLongPoll[struct{}, bool]("holds-deletes")

	// AwaitErasureCall returns once a node has completed the erasure at the given log index.
	AwaitErasureCall = newLongPoll[uint64, struct{}]("await-erasure")
)

// NodeCapacity is the series capacity of one node.
type NodeCapacity struct {
	// Series is the maximum number of series, and LabelBytes the maximum size of their labels. 0
	// means no limit. If Bytes is set, they are estimates, and not enforced.
	Series     int64 `json:"series,omitempty"`
	LabelBytes int64 `json:"label_bytes,omitempty"`
	// Short is set while the node has no memory for the new series of any job.
	Short bool `json:"short,omitempty"`
	// Bytes is the maximum size of all series, as computed by fsm.NominalBytes. It is 0 if memory
	// does not limit the series.
	Bytes int64 `json:"bytes,omitempty"`
	// MaxSeries is the value of --storage.max-series, if that is a number and Bytes is set.
	MaxSeries int64 `json:"max_series,omitempty"`
	// Returning is set until the node has caught up after a start or a long absence. Until then it
	// does not know all series, so the other nodes judge whether they fit.
	Returning bool `json:"returning,omitempty"`
	// Outgrown is set from a return to too many series until the series are within the capacity.
	Outgrown bool `json:"outgrown,omitempty"`
}

// SpaceRequest asks the leader to remove expired samples. It names a target rather than an amount, so a
// node that has not applied the latest purge does not ask for the same space twice.
type SpaceRequest struct {
	// MaxBytes is the total size of blocks at which the node has enough free space.
	MaxBytes int64 `json:"max_bytes"`
	// Cutoff is the lowest cutoff that reduces the node's blocks to MaxBytes.
	Cutoff int64 `json:"cutoff"`
	// Purged is the log index of the latest purge that the node had finished, or 0.
	Purged uint64 `json:"purged"`
	// BlockEnds lists where the blocks of the node end, as blockspace.EndsOf returns them.
	BlockEnds []int64 `json:"block_ends,omitempty"`
	// AboveMinFree is set if the disk counts as low only because the node has a higher
	// --storage.min-free than a majority.
	AboveMinFree bool `json:"above_min_free,omitempty"`
	// LinkedBy names the files, such as user snapshots, that would keep the blocks before Cutoff on
	// the disk. It is only for operators.
	LinkedBy string `json:"linked_by,omitempty"`
}

// InheritedSize names the limit along with the measurement, because the node's state may be outdated.
type InheritedSize struct {
	Bytes      int64   `json:"bytes"`
	Percentage float64 `json:"percentage"`
	Cutoff     int64   `json:"size_cutoff"` // storage.NoTime if the blocks are within the limit.
	Purged     uint64  `json:"purged"`      // The index of the latest purge if it has finished, or 0.
}

// Purged describes a node's blocks after it has removed expired samples.
type Purged struct {
	Index uint64 `json:"index"`
	// SizeCutoff is like SizeCutoffAttr, but is known to have been measured after the purge.
	SizeCutoff int64 `json:"size_cutoff"`
}
