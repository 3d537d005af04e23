// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// This file guards a node until its cluster has a log format level at which it serves.

const levelCheckInterval = 200 * time.Millisecond

// CheckReleases returns an error if a node with old or no data would join nodes that are too old for
// it. It runs before the node opens its log or its port.
func (p *Preflight) CheckReleases() error {
	if p.Settings.CanServe() || p.Keyless {
		return nil
	}
	calls, release, err := raftnode.OpenDialer(p.Dialer, transport.Identity{Node: p.ID, Cluster: p.Identity.ClusterID})
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(p.Life.Context(), unmovedIdentifyTimeout) // awaitLevel finds slower nodes.
	defer cancel()
	addresses, _ := gossip.ReadSeen(filepath.Join(p.RaftDir, gossip.SeenFile)) // Gossip logs the error.
	if len(addresses) == 0 {                                                   // A new node knows its peers only by their addresses.
		addresses = map[string]string{}
		for _, address := range withPorts(p.Peers) {
			addresses[address] = address
		}
	}
	names := slices.Collect(maps.Keys(addresses))
	answers, errs := peers.AskAll(names, func(name string) (peers.Report, error) {
		response, err := protocol.ReportCall.Single().DoAt(ctx, calls, addresses[name], protocol.ReportRequest{})
		return peers.Report{NodeReport: response.NodeReport}, err
	})
	reports := map[string]peers.Report{}
	for i, name := range names {
		if errs[i] == nil {
			reports[name] = answers[i]
		}
	}
	return raftnode.CheckPeerReleases(reports)
}

// awaitLevel returns once the cluster can serve. It ends the process if an old member appears before
// that, because as a leader this node could neither serve that member nor raise the level.
func (m *Manager) awaitLevel(ctx context.Context) {
	for ctx.Err() == nil && !m.fsm.Settings().CanServe() {
		if err := raftnode.CheckPeerReleases(m.peers.Fresh(m.raft.OtherMembers())); err != nil {
			m.life.Fatal(err)
			return
		}
		_, caughtUp := m.bootstrapper.freshness.Age()
		if err := m.CheckLevel(); err != nil && caughtUp && m.leaderHoldsLevel() && m.logLimiter.Allow("held level") {
			m.logger.Error("This node cannot serve yet", "err", err)
		}
		timeutil.Sleep(ctx, levelCheckInterval)
	}
}

// CheckLevel returns an error if the log format level of the cluster is too low to serve.
func (m *Manager) CheckLevel() error {
	settings := m.fsm.Settings()
	if settings.CanServe() {
		return nil
	}
	remedy := "the leader is about to raise it"
	if m.leaderHoldsLevel() {
		remedy = fmt.Sprintf("the upgrade to %s is not complete; run deucalion confirm-upgrade against a node of %[1]s", entry.PreviousRelease)
	}
	return fmt.Errorf("the cluster has log format level %d, and this version needs %d: %s", settings.MinVersion, entry.LevelPreviousRelease, remedy)
}

// leaderHoldsLevel reports whether the leader runs the previous release, which raises a level only
// after its own undo window. The level alone does not tell, because this version may not add one.
func (m *Manager) leaderHoldsLevel() bool {
	leader, _ := m.raft.Leader()
	r, _ := m.peers.Get(leader)
	runsPreviousRelease := r.Level == entry.LevelPreviousRelease && r.Version != m.bootstrapper.version
	return runsPreviousRelease && m.fsm.Settings().ClusterID != ""
}
