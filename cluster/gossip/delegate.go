// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/hashicorp/memberlist"
)

// delegate implements memberlist's callbacks. memberlist calls them with its lock held, so they
// must not block or call back into memberlist.
type delegate Gossip

func (d *delegate) NodeMeta(limit int) []byte {
	b := d.config.Meta().encode(limit)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sent = string(b)
	return b
}

// NotifyMsg implements memberlist.Delegate. User messages are not used.
func (*delegate) NotifyMsg([]byte) {}

func (*delegate) GetBroadcasts(int, int) [][]byte { return nil }

func (*delegate) LocalState(bool) []byte { return nil }

func (*delegate) MergeRemoteState([]byte, bool) {}

// NotifyAlive implements memberlist.AliveDelegate. It rejects members of other clusters.
func (d *delegate) NotifyAlive(node *memberlist.Node) error {
	m, err := decode(node)
	if err != nil {
		return err
	}
	ours := d.config.Meta().ClusterID
	if ours == "" || m.ClusterID == "" || ours == m.ClusterID {
		return nil
	}
	d.metrics.foreign.Inc()
	advice := d.config.Foreign(m)
	if d.limit.Allow("foreign " + m.ID) {
		d.config.Logger.Error("Rejected a member of another cluster; "+advice,
			"member", m.ID, "address", m.Address, "member_cluster", m.ClusterID, "our_cluster", ours)
	}
	return fmt.Errorf("member of cluster %s", m.ClusterID)
}

func (d *delegate) NotifyJoin(node *memberlist.Node) { d.put(node) }

func (d *delegate) NotifyUpdate(node *memberlist.Node) { d.put(node) }

// NotifyLeave implements memberlist.EventDelegate. It is called when a node fails or leaves.
func (d *delegate) NotifyLeave(node *memberlist.Node) {
	d.mu.Lock()
	defer d.mu.Unlock()
	// Otherwise the node has moved; see resolveConflict.
	if d.alive[node.Name].ipPort == node.Address() {
		delete(d.alive, node.Name)
		d.config.Changed()
	}
}

func (d *delegate) put(node *memberlist.Node) {
	m, err := decode(node)
	if err != nil {
		return // NotifyAlive has already rejected the node.
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.moved, m.ID)
	d.setLocked(m)
}

func (d *delegate) setLocked(m Member) {
	d.alive[m.ID], d.seen[m.ID] = m, m.Address
	d.config.Changed()
}

func decode(node *memberlist.Node) (Member, error) {
	m := Member{ID: node.Name, ipPort: node.Address()}
	if err := json.Unmarshal(node.Meta, &m.Meta); err != nil || m.Address == "" {
		return Member{}, errors.New("not a Deucalion node: invalid gossip metadata")
	}
	return m, nil
}
