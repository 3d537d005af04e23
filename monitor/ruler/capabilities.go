// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"github.com/deucaliondb/deucalion/cluster"
)

// Cluster and Peers are released and cannot grow, so a Ruler uses these larger interfaces, which New
// resolves once.
type (
	// fullCluster is implemented by island.RulerView, which documents the methods. That package imports
	// this one, so capabilities_test.go has the assertion.
	fullCluster interface {
		Cluster
		MergePending() bool
		MayHaveLeader() bool
	}

	fullPeers interface {
		Peers
		Machines() (byNode map[string]string, many bool)
	}
)

var _ fullPeers = (*cluster.Node)(nil)

func resolveCluster(c Cluster) fullCluster {
	if full, ok := c.(fullCluster); ok {
		return full
	}
	return basicCluster{c}
}

// basicCluster adapts a Cluster that has no island mode.
type basicCluster struct{ Cluster }

func (basicCluster) MergePending() bool  { return false }
func (basicCluster) MayHaveLeader() bool { return true }

// resolvePeers returns nil if p is nil.
func resolvePeers(p Peers) fullPeers {
	if full, ok := p.(fullPeers); ok || p == nil {
		return full
	}
	return basicPeers{p}
}

// basicPeers adapts Peers that have only the released methods. All nodes then share one machine.
type basicPeers struct{ Peers }

func (basicPeers) Machines() (map[string]string, bool) { return nil, false }
