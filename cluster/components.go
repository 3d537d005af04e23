// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/failover"
	"github.com/deucaliondb/deucalion/cluster/maintenance"
	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/cluster/settings"
)

// This file gives each component its dependencies. It contains no other logic.

func (n *Node) openLog(isNew bool) (err error) {
	c := &n.cfg
	hasPeers := len(c.Peers) > 0 || c.Siblings != nil
	n.log, err = maintenance.OpenLog(maintenance.LogConfig{
		ID: n.id, IsNew: isNew, ExpectsPeers: hasPeers && c.BootstrapExpect > 1, Dir: c.Dir, RaftDir: n.raftDir(),
		LogStore: c.LogStore, LogSegmentBytes: c.LogSegmentBytes, LogWriteTimeout: c.LogWriteTimeout,
		UnshippedLogBytes: c.UnshippedLogBytes, KeepForEndpoints: !c.unshippedLogSet, NormalBytes: c.normalLogBytes(), MinFree: c.MinFree,
		TrailingLogBytes: c.TrailingLogBytes, SnapshotLogBytes: c.SnapshotLogBytes,
		KeepForMembers: !c.trailingLogSet, Members: n.lastReports, LogFiles: c.Hooks.LogFiles, BeforeWrite: c.Hooks.BeforeWrite,
		FSM: n.fsm, Life: n.Life, Snapshots: n.snapshots, Disk: n.Disk, Freshness: n.freshness, Recovery: n.recovery,
		Logger: n.logger, Registerer: c.Registerer,
	})
	if err != nil {
		return err
	}
	n.Machine.Log = n.log.Stores().Log
	n.Log = n.log.Reader()
	return nil
}

// lastReports returns the latest report of each other member, however old it is. The report is empty
// if the member has not responded since this node started.
func (n *Node) lastReports() (reports []peers.Report) {
	for _, id := range n.raft.OtherMembers() {
		r, _ := n.peers.Get(id)
		reports = append(reports, r)
	}
	return reports
}

func (n *Node) preflight() *membership.Preflight {
	c := &n.cfg
	return &membership.Preflight{
		ID: n.id, Started: n.started, Dir: c.Dir, RaftDir: n.raftDir(), ListenAddress: c.ListenAddress, AdvertiseAddress: c.AdvertiseAddress,
		Peers: c.Peers, BootstrapExpect: c.BootstrapExpect, Keyless: c.keyless, Orchestrated: c.Siblings != nil,
		Dialer: c.dialer(), Settings: n.fsm.Settings(), Identity: n.identity, Life: n.Life, Snapshots: n.snapshots, Recovery: n.recovery,
	}
}

func (n *Node) listen() (err error) {
	c := &n.cfg
	n.network, err = raftnode.Listen(raftnode.NetworkConfig{
		ListenAddress: c.ListenAddress, AdvertiseAddress: c.AdvertiseAddress, Seeds: c.Peers, Dialer: c.dialer(),
		ID: n.id, Identity: n.identity, Raft: n.raft, State: n.fsm, Clock: n.Clock, Life: n.Life,
		Logger: n.logger, Registerer: c.Registerer,
	})
	if err != nil {
		return err
	}
	n.peers, n.RPC = n.network.Peers(), n.network.Calls()
	return nil
}

// buildComponents creates the remaining components in dependency order. The log and the listener must
// be open. No component runs until Start.
func (n *Node) buildComponents(directoryID string, place membership.Placement) {
	usageFailures := raftnode.Counter(n.cfg.Registerer, "deucalion_disk_usage_failures_total",
		"Measurements of deucalion_disk_usage_bytes that could not examine every file, and failures to read or write the recorded size of the volume.")
	n.buildRequestPath()
	n.buildSettings(directoryID, usageFailures)
	n.buildUpkeep(usageFailures)
	n.buildFailover()
	n.buildMembership(place)
	n.Roster = &Roster{id: n.id, raft: n.raft, network: n.network, peers: n.peers, progress: n.progress, membership: n.Membership, fsm: n.fsm}
}

func (n *Node) buildRequestPath() {
	c := &n.cfg
	n.progress = replication.NewProgress(replication.ProgressConfig{
		ID: n.id, Timeouts: n.timeouts(), Raft: n.raft, FSM: n.fsm, Log: n.log.Stores(), Life: n.Life, Peers: n.peers,
		Calls: n.network.Calls(), Freshness: n.freshness, Logger: n.logger,
	})
	n.leader = raftnode.NewLeaderClient(raftnode.LeaderConfig{
		ID: n.id, Timeouts: n.timeouts(), Raft: n.raft, FSM: n.fsm, Life: n.Life, Network: n.network,
		LastContact: n.progress.LastSeen, Registerer: c.Registerer,
	})
	n.Leadership = raftnode.NewLeadership(raftnode.LeadershipConfig{
		Timeouts: n.timeouts(), Raft: n.raft, Life: n.Life, Peers: n.peers, Commits: n.progress.Commits(),
		Logger: n.logger, Registerer: c.Registerer,
	})
	n.Levels = raftnode.NewLevels(n.raft, n.peers, n.Clock, n.fsm)
	n.Reporter = raftnode.NewReporter(raftnode.ReporterConfig{
		ID: n.id, HTTPAddress: c.HTTPAddress, Version: c.Version, Timeouts: n.timeouts(),
		Raft: n.raft, FSM: n.fsm, Life: n.Life, Network: n.network, Leader: n.leader, Clock: n.Clock, Disk: n.Disk,
		Recovery: n.recovery, Conditions: n.Health, Received: n.progress.ObserveReports,
	})
	n.Requests = replication.New(replication.Config{
		ID: n.id, Dir: c.Dir, Timeouts: n.timeouts(), MaxInFlightBytes: c.MaxInFlightBytes, MaxStaleness: c.MaxStaleness,
		Raft: n.raft, FSM: n.fsm, Life: n.Life, Network: n.network, Leader: n.leader, Progress: n.progress,
		Recovery: n.recovery, Space: n.log.Space, Logger: n.logger, Registerer: c.Registerer,
	})
}

func (n *Node) buildSettings(directoryID string, usageFailures prometheus.Counter) {
	c := &n.cfg
	n.Settings = settings.New(settings.Config{
		ID: n.id, DirectoryID: directoryID, Dir: c.Dir, EphemeralDir: c.EphemeralDir, MinFree: c.MinFree,
		NormalLogBytes: c.normalLogBytes(), UpgradeUndoWindow: c.UpgradeUndoWindow, Timeouts: n.timeouts(),
		Settings: c.Settings, Retention: c.Retention, DiskSpace: c.Hooks.Room,
		Identity: n.identity, Raft: n.raft, FSM: n.fsm, Life: n.Life, Network: n.network, Leader: n.leader,
		Leadership: n.Leadership, Levels: n.Levels, Reporter: n.Reporter, Requests: n.Requests,
		Clock: n.Clock, Disk: n.Disk, Freshness: n.freshness, Conditions: n.Health,
		Logger: n.logger, Registerer: c.Registerer, VolumeFailures: usageFailures,
	})
}

func (n *Node) buildUpkeep(usageFailures prometheus.Counter) {
	c := &n.cfg
	n.Maintenance = maintenance.New(maintenance.Config{
		ID: n.id, Started: n.started, Dir: c.Dir, RaftDir: n.raftDir(), MinFree: c.MinFree,
		LogSegmentBytes: int64(c.LogSegmentBytes), TrailingLogBytes: c.TrailingLogBytes,
		SnapshotLogBytes: c.SnapshotLogBytes, SnapshotEntries: c.SnapshotEntries, SnapshotAge: c.SnapshotAge,
		SnapshotMaxRate: c.SnapshotMaxRate, DiskSpace: c.Hooks.Room, BeforeSnapshot: c.Hooks.Snapshot,
		Raft: n.raft, FSM: n.fsm, Life: n.Life, Network: n.network, Reporter: n.Reporter, Requests: n.Requests,
		Log: n.log, Snapshots: n.snapshots, Clock: n.Clock, Disk: n.Disk, Freshness: n.freshness, Recovery: n.recovery,
		Machine: n.Machine, Conditions: n.Health, Logger: n.logger, Registerer: c.Registerer, UsageFailures: usageFailures,
	})
	n.Machine.Restored = n.Maintenance.SnapshotRestored
}

func (n *Node) buildFailover() {
	n.Failover = failover.New(failover.Config{
		ID: n.id, Timeouts: n.timeouts(), QuotaExhausted: n.cfg.QuotaExhausted,
		Raft: n.raft, FSM: n.fsm, Log: n.log.Stores(), Life: n.Life, Network: n.network, Leader: n.leader,
		Leadership: n.Leadership, Reporter: n.Reporter, Progress: n.progress, Requests: n.Requests,
		Clock: n.Clock, Disk: n.Disk, Recovery: n.recovery, Conditions: n.Health, OnDiskLevel: n.Maintenance.DiskChanged,
		Logger: n.logger, Registerer: n.cfg.Registerer,
	})
}

func (n *Node) buildMembership(place membership.Placement) {
	c := &n.cfg
	n.Membership = membership.New(membership.Config{
		ID: n.id, Started: n.started, Placement: place, Dir: c.Dir, RaftDir: n.raftDir(), HTTPAddress: c.HTTPAddress, Version: c.Version,
		Peers: c.Peers, Siblings: c.Siblings, BootstrapExpect: c.BootstrapExpect, BootstrapExpectSet: c.bootstrapExpectSet,
		EphemeralDir: c.EphemeralDir, RecoveryWait: c.RecoveryWait, Loopback: c.loopback, InterfaceIPs: c.interfaceIPs,
		Identity: n.identity, Raft: n.raft, FSM: n.fsm, Life: n.Life, Network: n.network, Leader: n.leader,
		Leadership: n.Leadership, Reporter: n.Reporter, Requests: n.Requests, Settings: n.Settings,
		Failover: n.Failover, Freshness: n.freshness, Recovery: n.recovery, Conditions: n.Health,
		CatchUp: n.Maintenance.CatchUp, LostData: n.log.LostData, Logger: n.logger, Registerer: c.Registerer,
	})
}

func (n *Node) startRaft() error {
	return n.raft.Start(raftnode.RaftConfig{
		ElectionTimeout: n.cfg.ElectionTimeout, CommitTimeout: n.cfg.Hooks.CommitTimeout,
		Identity: n.identity, Network: n.network, Machine: n.Machine, Log: n.log.Stores(), Snapshots: n.log.Offers(),
		Recovery: n.recovery, Space: n.log.Space,
	})
}
