// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package health

// The code in fitness*.go decides when a degraded leader transfers its leadership, and to which
// voter.
//
// Every node includes a Fitness in its responses to polls. Nodes are compared by the reasons in
// Ranked, most severe first. A leader only transfers to a strictly fitter voter, so a fault
// that all nodes share moves nothing. This code does no I/O; package failover feeds it.

import (
	"cmp"
	"slices"
	"time"
)

// Fitness describes how fit a node is to lead. The zero value means that everything is unknown.
type Fitness struct {
	// Healthy lists the checks that the node passes. Unfit lists those that it fails, has failed
	// recently, or is expected to fail as the leader. All other reasons are unknown.
	Healthy []Reason `json:"healthy,omitempty"`
	Unfit   []Reason `json:"unfit,omitempty"`

	// CannotReach lists the voters that do not respond to the node or reject its new connections.
	CannotReach []string `json:"cannot_reach,omitempty"`
	// Fsync describes the node's latest writes to the Raft log.
	Fsync Latency `json:"fsync,omitzero"`
	// WantsWrite asks the leader for a log entry, so that an idle node can measure Fsync again.
	WantsWrite bool `json:"wants_write,omitempty"`
	// FlushBehind is set while the node receives samples faster than it can flush them.
	FlushBehind bool `json:"flush_behind,omitempty"`
}

// Latency summarizes the durations of a node's latest log writes. It is zero before the first one.
type Latency struct {
	Typical time.Duration `json:"typical"`
	Last    time.Duration `json:"last"`
	Age     time.Duration `json:"age"` // The time since the last write.
}

// IsUnfit reports whether Unfit includes the reason.
func (r Fitness) IsUnfit(reason Reason) bool { return slices.Contains(r.Unfit, reason) }

// ReachesQuorum reports whether the node could collect the votes of a majority of the voters.
func (r Fitness) ReachesQuorum(voters int) bool { return voters-len(r.CannotReach) > voters/2 }

// CompareFitness orders candidates for the leadership. The result is negative if a is the better
// one.
func CompareFitness(a, b Fitness) int {
	for _, reason := range Ranked {
		if c := FalseFirst(a.IsUnfit(reason), b.IsUnfit(reason)); c != 0 {
			return c
		}
	}
	return cmp.Or(FalseFirst(len(a.Healthy) == 0, len(b.Healthy) == 0), cmp.Compare(len(a.CannotReach), len(b.CannotReach)))
}

// FalseFirst is cmp.Compare for booleans.
func FalseFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
