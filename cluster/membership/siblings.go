// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// orchestrator is cluster.Siblings.
type orchestrator interface {
	Addresses(ctx context.Context) ([]string, error)
	Dropped(ctx context.Context, nodes []string) ([]string, error)
}

const (
	scaleDownInterval = 5 * time.Second
	// scaleDownDelay is how long a node must have been dropped before it is removed.
	scaleDownDelay = 30 * time.Second
)

// discoverPeers returns the addresses of the nodes that the orchestrator lists. It serves as
// gossip.Config.Find.
func (m *Manager) discoverPeers(ctx context.Context) (addresses []string, err error) {
	if m.siblings == nil {
		return nil, nil
	}
	hosts, err := m.siblings.Addresses(ctx)
	port := strconv.Itoa(m.network.Listener().Addr().(*net.TCPAddr).Port)
	for _, host := range hosts {
		addresses = append(addresses, net.JoinHostPort(host, port))
	}
	return addresses, err
}

// scaleDown removes the members that the orchestrator has dropped. Dead voters still count toward
// the quorum size, so a cluster that was scaled from five nodes to three could not tolerate any
// failure.
type scaleDown struct {
	id         string // The ID of this node.
	siblings   orchestrator
	raft       *raftnode.Raft
	membership *Manager
	logger     *slog.Logger

	dropped map[string]droppedPeriod // By node ID. Only used by the leader task.
}

// droppedPeriod holds the first and the latest of consecutive checks that found a node dropped.
type droppedPeriod struct{ first, latest time.Time }

// removeDropped is the leader task that removes members which have been dropped for scaleDownDelay.
// A scale-up brings them back with their volumes, even if an operator has removed them first.
func (s *scaleDown) removeDropped(ctx context.Context) error {
	members, down := s.raft.OtherMembers(), kv.RemovedNodes.IDs(s.membership.fsm)
	for _, node := range s.membership.network.LiveMembers() {
		down = slices.DeleteFunc(down, func(id string) bool { return id == node.ID })
	}
	for _, id := range members {
		if !s.membership.peers.Liveness(id).Alive() && !slices.Contains(down, id) {
			down = append(down, id)
		}
	}
	if len(down) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, configChangeTimeout)
	defer cancel()
	ids, err := s.siblings.Dropped(ctx, down)
	if err != nil {
		return fmt.Errorf("check whether unreachable nodes were scaled down: %w", err)
	}
	previous, now := s.dropped, time.Now()
	s.dropped = make(map[string]droppedPeriod, len(ids))
	for _, id := range ids {
		period := previous[id]
		if now.Sub(period.latest) > 2*scaleDownInterval {
			period.first = now // The node was up in between, or another node was the leader.
		}
		period.latest = now
		s.dropped[id] = period
		if now.Sub(period.first) < scaleDownDelay {
			continue
		}
		if !slices.Contains(members, id) {
			if err := s.membership.forgetRemoval(ctx, id); err != nil {
				return fmt.Errorf("forget the removal of node %s after a scale-down: %w", id, err)
			}
			continue
		}
		s.logger.Info("Removing a node that was scaled down", "id", id, "unreachable_since", period.first)
		if _, err := s.membership.removeAsLeader(ctx, protocol.AdminRequest{Target: id, Requester: s.id}); err != nil {
			return fmt.Errorf("remove node %s after a scale-down: %w", id, err)
		}
	}
	return nil
}
