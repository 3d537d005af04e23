// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockspace

import "github.com/deucaliondb/deucalion/internal/coordination/attribute"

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
}

// WantedFree returns the free space below which a node asks for more. The margin covers the next
// segment of the Raft log, and the writes until the space is freed.
func WantedFree(minFree, segment int64) int64 { return minFree + minFree/4 + segment }

// Disk is a measurement of a node's disk. All sizes are in bytes.
type Disk struct {
	// Free includes the space that the node is about to free by itself.
	Free             int64
	Blocks           int64
	MinFree, Segment int64
	Low              bool
}

// MaxBytes returns Request.MaxBytes, or false if the node should make no request. If even the
// removal of all blocks would not help, the cause is another program or a wrong --storage.min-free,
// and that must not end the undo window on the other nodes.
func (d Disk) MaxBytes() (int64, bool) {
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
