// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"context"
	"strings"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/requirement"
	"github.com/deucaliondb/deucalion/server/reload"
)

// openRestartGate lets other nodes request a restart of c. It must be called before c starts,
// so that every report of the node has protocol.RestartField.
func (s *Server) openRestartGate(c *cluster.Node) {
	s.restartGate = maintenance.NewRestartGate(s.restartable(c), s.cfg.Restart, s.logger)
	protocol.RestartField.Publish(c.Reporter, s.restartGate.State)
	c.RPC.HandlePeers(protocol.RestartPath, s.restartGate)
}

// restartableNode implements maintenance.RestartNode.
type restartableNode struct {
	*cluster.Node
	pushed *reload.Pushed
	guard  *requirement.Guard
}

func (s *Server) restartable(c *cluster.Node) restartableNode {
	return restartableNode{c, s.reloader.Pushed, s.guard}
}

func (n restartableNode) NotReady() string {
	if err := n.guard.Check().Err(); err != nil {
		return err.Error()
	}
	reason := notReadyReason(n.Node)
	if missing, unready := n.pushed.Missing(); unready && reason == "" {
		return missing
	}
	return reason
}

func (n restartableNode) Poll(ctx context.Context) (members []maintenance.RestartMember) {
	for _, s := range n.Reporter.PollMembers(ctx) {
		m := maintenance.RestartMember{
			ID: s.ID, Role: s.Role, Voter: s.Voter, Restarting: s.Restarting, Repairing: protocol.RepairingAttr.Get(s).Reported(),
			Lag: s.Lag, Recovering: s.Recovering, Disk: s.Disk, Err: s.Err,
		}
		if field := protocol.RestartField.Get(s); field.Reported() {
			// An undecodable state must not count as available.
			m.State = new(field.Or(protocol.RestartState{Starting: true}))
		}
		members = append(members, m)
	}
	return members
}

// notReadyReason returns the reason that /-/ready fails, or "".
func notReadyReason(c *cluster.Node) string {
	err := c.Ready()
	if err == nil {
		err = c.Recovering()
	}
	if err == nil {
		return ""
	}
	return strings.TrimPrefix(err.Error(), cluster.ErrNotReady.Error()+": ")
}
