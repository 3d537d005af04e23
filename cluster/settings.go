// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

const (
	// settingsEvery is short because the check only reads cached peer reports.
	settingsEvery = time.Second

	callReload = "reload"
)

// ApplySettings makes the leader poll the voters and run the duties that depend on their
// configuration (Duty.OnReload). It returns when the resulting changes are in effect on this node;
// a value that has no majority yet is not an error. Call it on any node after the result of
// Config.Settings or Config.Retention has changed. The default timeout is 10 s.
func (l *leadership) ApplySettings(ctx context.Context) error {
	ctx, cancel := WithTimeout(ctx, defaultTimeout)
	defer cancel()
	index, _, err := atLeader(ctx, l.core, callReload, "", l.reloadHere)
	if err != nil {
		return err
	}
	if err := l.fsm.Wait(ctx, index); err != nil {
		return fmt.Errorf("wait for index %d: %w", index, err)
	}
	return nil
}

// reloadHere is ApplySettings on the leader, and returns the index by which all is in force. The duties do the work, so that an
// older configuration never overtakes.
func (l *leadership) reloadHere(ctx context.Context, _ change) (index uint64, err error) {
	sameLeader := l.sameLeader()
	if !l.IsLeader() {
		return 0, errNotLeader
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(sameLeader, cancel)()
	l.table.Ask(ctx, l.otherVoters()...) // The cached reports may predate the reload.
	for _, d := range l.duties {
		if !d.OnReload {
			continue
		}
		done := make(chan error, 1)
		select {
		case d.asked <- done:
		case <-ctx.Done():
			return 0, errNotLeader
		}
		select {
		case err := <-done:
			if err != nil {
				return 0, err
			}
		case <-ctx.Done():
			return 0, errNotLeader
		}
	}
	return l.raft.CommitIndex(), nil
}

// keepSettings is the leader's duty to replicate the settings that the voters agree on.
func (l *leadership) keepSettings(ctx context.Context) error {
	have := l.fsm.Settings()
	want, err := l.wantedSettings(have, l.Reports())
	if err != nil || want == have {
		return err
	}
	l.logger.Info("Proposing new cluster-wide settings", "settings", fmt.Sprintf("%+v", want))
	_, err = l.proposer.ProposeHere(ctx, entry.EncodeSettings(want))
	return err
}

// wantedSettings returns the settings that should replace have, given fresh reports of the other
// nodes. It returns errNotLeader if no majority has responded, so that callers retry.
func (l *leadership) wantedSettings(have entry.Settings, fresh map[string]peers.Report) (entry.Settings, error) {
	want := have
	want.MinVersion = max(have.MinVersion, l.commonLevel())
	if l.cfg.Settings != nil || l.bucketRetention.Load() > 0 {
		poll := l.poll(fresh)
		if !poll.HasQuorum() {
			return have, errNotLeader
		}
		want = poll.Decide(have, max(want.MinVersion, l.ownSettings().MinVersion))
	}
	_, want.ManyMachines = l.Machines()
	return want, nil
}

// ExternalLabels returns the external labels in effect, given those of this node's configuration
// file. They are the same on all nodes; a single-node cluster uses its own file.
func (l *leadership) ExternalLabels(own labels.Labels) labels.Labels {
	inForce := l.fsm.Settings()
	if inForce.ClusterID == "" || len(l.servers()) == 1 {
		return own
	}
	return inForce.ExternalLabels
}

// Machines returns on which machine each node of the cluster is, by node id, also of those that are away. Nodes that
// advertise the same host are on one machine, and so are all that advertise a loopback address. many tells whether there
// is more than one machine, or ever was.
func (c *core) Machines() (machines map[string]string, many bool) {
	machines = map[string]string{}
	first := ""
	for _, s := range c.servers() {
		id := string(s.ID)
		address := c.address(id)
		if id == c.id {
			address = c.advertise.Address
		}
		m := gossip.Machine(address)
		many = many || first != "" && first != m
		machines[id], first = m, m
	}
	return machines, many || c.fsm.Settings().ManyMachines
}

// Members of different versions work together as long as the log holds nothing that the oldest of them cannot read.
// Each tells by gossip which level of the log format it knows (entry.Level); the leader raises Settings.MinVersion to the
// lowest of them; and nobody proposes an entry above that. It is never lowered: the log may already hold such entries.

// commonLevel is the lowest level that the members of the Raft configuration know; 0 while one of them has not been
// heard of.
func (c *core) commonLevel() uint32 {
	low := uint32(0)
	for _, s := range c.servers() {
		m, ok := c.gossip.Member(string(s.ID))
		if !ok {
			return 0
		}
		if low == 0 || m.Level < low {
			low = m.Level
		}
	}
	return low
}

// LevelReached returns an error that names the members which are too old for the entry b.
func (c *core) LevelReached(b []byte) error {
	need, have := entry.KindOf(b).Level(), max(c.fsm.Settings().MinVersion, 1)
	if need <= have {
		return nil
	}
	var why []string
	for _, s := range c.servers() {
		m, ok := c.gossip.Member(string(s.ID))
		switch {
		case !ok:
			why = append(why, fmt.Sprintf("node %s has not been heard of", s.ID))
		case m.Level < need:
			why = append(why, fmt.Sprintf("node %s (version %s) knows level %d and must be upgraded", s.ID, m.Version, m.Level))
		}
	}
	if why == nil {
		why = []string{"the leader is about to raise it"}
	}
	return fmt.Errorf("%w: it needs version level %d, the cluster is at %d: %s", ErrLevel, need, have, strings.Join(why, ", "))
}
