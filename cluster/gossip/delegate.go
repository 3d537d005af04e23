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

func (d *delegate) NodeMeta(limit int) []byte { return d.config.Meta().encode(limit) }

// NotifyMsg implements memberlist.Delegate. User messages are not used.
func (*delegate) NotifyMsg([]byte) {}

func (*delegate) GetBroadcasts(int, int) [][]byte { return nil }

// LocalState is called for each exchange of state. After a join, this node may have to broadcast that
// it is alive.
func (d *delegate) LocalState(join bool) []byte {
	l := d.list.Load()
	if join && l != nil {
		l.announce()
	}
	return nil
}

func (*delegate) MergeRemoteState([]byte, bool) {}

// NotifyAlive implements memberlist.AliveDelegate. It rejects members of other clusters.
func (d *delegate) NotifyAlive(node *memberlist.Node) error {
	m, err := decode(node)
	if err != nil {
		return err
	}
	ours := d.config.Meta().ClusterID
	if ours == "" || m.ClusterID == "" || ours == m.ClusterID {
		d.checkReturn(m)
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

// events implements memberlist.EventDelegate for one instance. It ignores the events of a replaced
// instance, whose timers keep running.
type events struct {
	*delegate
	from *list
}

func (e events) NotifyJoin(node *memberlist.Node) { e.NotifyUpdate(node) }

func (e events) NotifyUpdate(node *memberlist.Node) {
	e.from.announce()
	m, err := decode(node)
	if err != nil {
		return // NotifyAlive has already rejected the node.
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.reporting == e.from {
		delete(e.moved, m.ID)
		e.setLocked(m)
	}
}

// NotifyLeave is called when a node fails or leaves.
func (e events) NotifyLeave(node *memberlist.Node) {
	e.from.announce()
	e.mu.Lock()
	defer e.mu.Unlock()
	moved := e.known[node.Name].ipPort != node.Address() // See resolveConflict.
	if e.reporting == e.from && !moved && node.Name != e.config.ID {
		delete(e.alive, node.Name)
		e.config.Changed()
	}
}

func (d *delegate) setLocked(m Member) {
	d.known[m.ID], d.alive[m.ID] = m, true
	d.config.Changed()
}

func decode(node *memberlist.Node) (Member, error) {
	m := Member{ID: node.Name, ipPort: node.Address()}
	if err := json.Unmarshal(node.Meta, &m.Meta); err != nil || m.Address == "" {
		return Member{}, errors.New("not a Deucalion node: invalid gossip metadata")
	}
	return m, nil
}
