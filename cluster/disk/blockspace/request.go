// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockspace

import (
	"cmp"

	"github.com/deucaliondb/deucalion/cluster/tally"
)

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

// Measurement is a measurement of a node's disk. All sizes are in bytes.
type Measurement struct {
	// Free includes the space that the node is about to free by itself.
	Free             int64
	Blocks           int64
	MinFree, Segment int64 // MinFree is the result of AgreedMinFree.
	Low              bool
}

// MaxBytes returns protocol.SpaceRequest.MaxBytes, or false if the node should make no request. If
// even the removal of all blocks would not help, the cause is another program, and that must not
// end the undo window on the other nodes.
func (d Measurement) MaxBytes() (int64, bool) {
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
