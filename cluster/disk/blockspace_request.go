// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package disk

import (
	"cmp"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/tally"
)

// RequestAttr is published by a node whose disk is low, or is about to be.
var RequestAttr = attribute.NewKey[Request]("space_request")

// Request asks the leader to remove expired samples. It names a target rather than an amount, so a
// node that has not applied the latest purge does not ask for the same space twice.
type Request struct {
	// MaxBytes is the total size of blocks at which the node has enough free space.
	MaxBytes int64 `json:"max_bytes"`
	// Cutoff is the lowest cutoff that reduces the node's blocks to MaxBytes.
	Cutoff int64 `json:"cutoff"`
	// Purged is the log index of the latest purge that the node had finished, or 0.
	Purged uint64 `json:"purged"`
	// BlockEnds lists where the blocks of the node end.
	BlockEnds Ends `json:"block_ends,omitempty"`
	// AboveMinFree is set if the disk counts as low only because the node has a higher
	// --storage.min-free than a majority.
	AboveMinFree bool `json:"above_min_free,omitempty"`
	// LinkedBy names the files, such as user snapshots, that would keep the blocks before Cutoff on
	// the disk. It is only for operators.
	LinkedBy string `json:"linked_by,omitempty"`
}

// AgreedMinFree returns the --storage.min-free for which a node may ask: its own, but no more than a
// majority of the voters has. Otherwise one wrong flag would destroy hidden samples on all nodes.
// others holds the values of the other voters that have responded.
func AgreedMinFree(own int64, others []int64, voters int) int64 {
	votes := tally.Tally[int64]{Voters: voters, Votes: append([]int64{own}, others...)}
	agreed, _ := votes.Quantile(func(a, b int64) int { return cmp.Compare(b, a) }) // 0 without a quorum.
	return min(own, agreed)
}

// WantedFree returns the free space below which a node asks for more. The margin covers the next
// segment of the Raft log, and the writes until the space is freed.
func WantedFree(minFree, segment int64) int64 { return minFree + minFree/4 + segment }

// BlockSpace is a measurement of a node's disk. All sizes are in bytes.
type BlockSpace struct {
	// Free includes the space that the node is about to free by itself.
	Free             int64
	Blocks           int64
	MinFree, Segment int64 // MinFree is the result of AgreedMinFree.
	Low              bool
}

// MaxBytes returns Request.MaxBytes, or false if the node should make no request. If even the
// removal of all blocks would not help, the cause is another program, and that must not end the
// undo window on the other nodes.
func (d BlockSpace) MaxBytes() (int64, bool) {
	missing := WantedFree(d.MinFree, d.Segment) - d.Free
	blocksSuffice := missing <= d.Blocks
	missingToResume := resumeAt(d.MinFree) - d.Free
	writesWouldResume := d.Low && missingToResume > 0 && missingToResume <= d.Blocks
	switch {
	case missing > 0 && blocksSuffice:
		return d.Blocks - missing, true
	case writesWouldResume:
		return d.Blocks - missingToResume, true
	}
	return 0, false
}
