// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"github.com/deucaliondb/deucalion/api/internal/leaderwatch"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
)

// The interfaces in Config are released and cannot grow, so a Handler uses these larger ones, which
// New resolves once.
type (
	fullProposer interface {
		fsm.Proposer
		Leaderless() error
	}

	fullCluster interface {
		peerNetwork
		MembersChanged() <-chan struct{}
	}
)

var (
	_ fullProposer = (*cluster.Node)(nil)
	_ fullCluster  = (*cluster.Node)(nil)
)

func resolveProposer(p fsm.Proposer) fullProposer {
	if full, ok := p.(fullProposer); ok {
		return full
	}
	return basicProposer{p}
}

type basicProposer struct{ fsm.Proposer }

func (basicProposer) Leaderless() error { return nil }

// resolveCluster returns nil if c is nil.
func resolveCluster(c peerNetwork) fullCluster {
	if full, ok := c.(fullCluster); ok || c == nil {
		return full
	}
	return basicCluster{c}
}

type basicCluster struct{ peerNetwork }

func (basicCluster) MembersChanged() <-chan struct{} { return leaderwatch.NextPoll() }
