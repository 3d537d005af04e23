// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package lowdisk finds the retention that frees enough space on the nodes whose disks are low.
//
// It measures nothing. A node that is short of space publishes how far its blocks must shrink, and
// the leader removes hidden samples by the same figures. They are in /api/v1/cluster, which a node
// also serves while it is not ready.
package lowdisk

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

// The advised limits are rounded down to these units.
const (
	timeUnit = time.Hour
	sizeUnit = 1 << 20
)

// node is the part of a node's entry in /api/v1/cluster that the advice depends on.
type node struct {
	ID          string        `json:"id"`
	Role        string        `json:"role"`
	Voter       bool          `json:"voter"`
	Disk        string        `json:"disk"`
	Reclaiming  bool          `json:"reclaiming"`
	BlocksBytes int64         `json:"blocks_bytes"`
	Request     *spaceRequest `json:"space_request"`
	Settings    struct {
		RetentionTime time.Duration `json:"retention_time_ns"` // 0 means no limit.
		Policy        string        `json:"retention_policy"`
	} `json:"settings"`
}

// spaceRequest describes the space that a node needs. Times are Unix milliseconds.
type spaceRequest struct {
	MaxBytes     int64   `json:"max_bytes"`
	Cutoff       int64   `json:"cutoff"`
	BlockEnds    []int64 `json:"block_ends"`
	AboveMinFree bool    `json:"above_min_free"`
	LinkedBy     string  `json:"linked_by"`
}

// cutoff returns the time before which samples must expire. The leader purges only up to one of
// BlockEnds, so a cutoff between two of them would free too little.
func (r *spaceRequest) cutoff() int64 {
	i, _ := slices.BinarySearch(r.BlockEnds, r.Cutoff)
	if i == len(r.BlockEnds) { // The list is limited.
		return r.Cutoff
	}
	return r.BlockEnds[i]
}

// Advice holds two limits, each of which frees enough space on all nodes in Needs.
type Advice struct {
	Needs []Need `json:"nodes"`
	// Time and Size are flag values. Each is empty if no value is advisable.
	Time     string   `json:"retention_time"`
	Size     string   `json:"retention_size"`
	Warnings []string `json:"warnings"`
}

// Need is what one voter has to give up.
type Need struct {
	ID             string    `json:"id"`
	BlocksBytes    int64     `json:"blocks_bytes"`
	MaxBlocksBytes int64     `json:"max_blocks_bytes"`
	RemovesBefore  time.Time `json:"removes_before"`
}

// advise returns the highest limits that free enough space at the time now.
func advise(nodes []node, now time.Time) Advice {
	a := Advice{Needs: []Need{}, Warnings: []string{}}
	retention, size := expiry.Forever, int64(math.MaxInt64)
	for _, n := range nodes {
		problem := obstacle(n)
		if problem != "" {
			a.warnf("node %s %s", n.ID, problem)
		}
		if n.Request == nil || !n.Voter {
			continue
		}
		cutoff := time.UnixMilli(n.Request.cutoff()).UTC()
		a.Needs = append(a.Needs, Need{ID: n.ID, BlocksBytes: n.BlocksBytes, MaxBlocksBytes: n.Request.MaxBytes, RemovesBefore: cutoff})
		retention, size = min(retention, now.Sub(cutoff)), min(size, n.Request.MaxBytes)
	}
	// While other files link the blocks, any limit would lose samples and free nothing.
	if len(a.Needs) == 0 || slices.ContainsFunc(nodes, node.hasLinkedBlocks) {
		return a
	}
	retention = retention.Truncate(timeUnit)
	switch {
	case retention < timeUnit: // A limit of 0 would mean none.
		a.warnf("even a retention time of %s frees too little; enlarge the volumes, or delete other files", model.Duration(timeUnit))
		return a
	case allKeepAtMost(nodes, retention):
		a.warnf("the retention time is already short enough; if the space is not free within minutes, look for user snapshots and failing uploads")
		return a
	}
	a.Time = model.Duration(retention).String()
	if size >= sizeUnit {
		a.Size = fmt.Sprintf("%dMB", size/sizeUnit) // The flag's units are powers of 2.
	}
	for _, n := range a.Needs {
		if n.MaxBlocksBytes < n.BlocksBytes/2 {
			a.warnf("this deletes more than half of the samples; first check whether /-/ready on node %s lists a larger use of its disk", n.ID)
		}
	}
	if slices.ContainsFunc(nodes, hasPolicyRules) {
		a.warnf("series that match a rule of the retention policy keep the retention of that rule; "+
			"shorten the rules that exceed %s too, or set the size limit", a.Time)
	}
	return a
}

func (a *Advice) warnf(format string, args ...any) {
	a.Warnings = append(a.Warnings, fmt.Sprintf(format, args...))
}

// obstacle returns the reason that the advice may not end the shortage of n, or "". The reason
// completes a sentence that starts with the name of the node.
func obstacle(n node) string {
	isShort := n.Disk != "" || n.Request != nil
	switch {
	case !n.reachable():
		return "is unreachable, so its disk is not considered"
	case !isShort:
		return ""
	case !n.Voter:
		return "is short of space, but the cluster frees none for a node that is not a voter; enlarge its volume"
	case n.Request == nil && n.Reclaiming:
		return "is freeing space by itself; repeat the command in a minute"
	case n.Request == nil:
		return "is low, but names no blocks to remove; repeat the command in a minute, and if nothing changes, the node's blocks are too small to help, " +
			"its --storage.min-free is higher than that of the others, or it has no quorum"
	case n.hasLinkedBlocks():
		return fmt.Sprintf("has %s, which share its oldest blocks, so no retention frees their space; delete those first, and repeat the command", n.Request.LinkedBy)
	case n.Request.AboveMinFree:
		return "may stay low, because its --storage.min-free is higher than that of the majority"
	}
	return ""
}

func (n node) reachable() bool { return n.Role != "unreachable" }

func (n node) hasLinkedBlocks() bool {
	return n.Voter && n.Request != nil && n.Request.LinkedBy != ""
}

func hasPolicyRules(n node) bool {
	return n.Settings.Policy != "" && n.Settings.Policy != expiry.NoRules
}

// allKeepAtMost reports whether no reachable voter has a longer retention time than limit.
func allKeepAtMost(nodes []node, limit time.Duration) bool {
	return !slices.ContainsFunc(nodes, func(n node) bool {
		keepsLonger := n.Settings.RetentionTime == 0 || n.Settings.RetentionTime > limit
		return n.Voter && n.reachable() && keepsLonger
	})
}
