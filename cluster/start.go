// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"errors"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// Start joins the cluster or begins to look for one. It returns as soon as this node responds to
// other nodes; use Ready to find out when it may serve. If Start fails, the node is shut down.
func (n *Node) Start() (err error) {
	defer func() {
		if err != nil {
			n.stopOnce.Do(func() { n.stopErr = n.abort() })
			err = errors.Join(durable.WithAdvice(err, n.cfg.Dir), n.stopErr)
		}
	}()
	n.Maintenance.BeforeReplay()
	hadState, err := raft.HasExistingState(n.log.Stores().Log, n.log.Stores().Stable, n.snapshots)
	if err != nil {
		return err
	}
	if err := n.startRaft(); err != nil {
		return err
	}
	if err := n.Membership.Discover(); err != nil {
		return err
	}
	n.Reporter.Start()
	n.registerGauges(n.cfg.Registerer)
	n.leader.Start()
	n.Requests.Start()
	n.Settings.Start()
	n.Maintenance.Start()
	n.Failover.Start()
	n.Membership.Start()
	n.Leadership.Start(n.Settings.InitCluster) // After those that add leader tasks.
	n.RPC.Serve()                              // The handlers read the list of leader tasks without a lock.
	n.logger.Info("Cluster node started", "address", n.Roster.Address(), "has_state", hadState, "recovering", n.recovery.Reason())
	if err := n.log.LostData(); err != nil {
		n.logger.Error("This node cannot start from its own data and waits for the other nodes", "err", err)
	}
	return nil
}
