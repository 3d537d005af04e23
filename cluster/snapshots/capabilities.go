// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshots

import (
	"context"
	"errors"

	"github.com/deucaliondb/deucalion/cluster/internal/disk/rebuild"
	"github.com/deucaliondb/deucalion/internal/lifecycle/diskbudget"
)

// fullNode is what a Fetcher uses. Package upkeep asserts that a real node is a rebuild.Target.
type fullNode interface {
	Node
	rebuild.Target
}

func resolveNode(n Node, dir string) fullNode {
	if full, ok := n.(fullNode); ok {
		return full
	}
	return basicNode{n, dir}
}

// basicNode adapts a Node that has only the released methods, and thus no disk budget.
type basicNode struct {
	Node
	dir string // Holds the snapshots.
}

func (basicNode) RequestSnapshot(context.Context, string, uint64) error { return errors.ErrUnsupported }
func (basicNode) BlockBytes() int64                                     { return 0 }
func (basicNode) ReportShortage(rebuild.Shortage)                       {}

func (n basicNode) Reserve(bytes int64, _ bool) (*diskbudget.Reservation, error) {
	return nil, n.Fits(n.dir, bytes)
}
