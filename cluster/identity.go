// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import "github.com/deucaliondb/deucalion/fsm"

// clusterIdentity knows which cluster this node belongs to.
type clusterIdentity struct {
	fsm       *fsm.FSM
	persisted string // The cluster ID that an earlier process wrote to the data directory, if any.
}

// clusterID returns the ID of the cluster, or "" until the first leader's settings have been
// applied on this node. After a restart, the FSM may not know the ID until a leader sends the
// commit index. The persisted ID covers that gap, so that the node never accepts data from another
// cluster.
func (c *clusterIdentity) clusterID() string {
	if id := c.fsm.Settings().ClusterID; id != "" {
		return id
	}
	return c.persisted
}
