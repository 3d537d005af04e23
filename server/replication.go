// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/common/version"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/capacity"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/server/reload"
)

// replication is a node's membership in the cluster, together with the write paths into the Raft
// log.
type replication struct {
	*localState
	Cluster  *cluster.Node
	Imports  *imports.Importer
	Digests  *consistency.Comparer
	Appender *appender.Appendable
	Island   *island.Island

	releaseDeletes func() // Called by startMigration.
}

// denySweepInterval is how often the leader deletes the expired deny rules, which have no effect.
const denySweepInterval = 10 * time.Minute

// startReplication joins the cluster and starts applying the Raft log to state. It does not wait
// for the node to catch up. Island mode stays off until enableIsland is called.
func (s *Server) startReplication(env environment, state *localState) (*replication, error) {
	cfg, f, reg := &s.cfg, state.FSM, env.registerer
	c, err := cluster.Open(s.clusterConfig(env), f, state.snapshots)
	if err != nil {
		return nil, fmt.Errorf("start cluster: %w", err)
	}
	env.shutdown.DeferTimeout(clusterTimeout, func(ctx context.Context) error {
		if err := c.Shutdown(ctx); err != nil {
			return fmt.Errorf("stop cluster: %w", err)
		}
		return nil
	})

	// These register RPC handlers, leader tasks and node attributes, so they precede c.Start.
	if err := s.registerConfiguration(c, f); err != nil {
		return nil, err
	}
	r := &replication{localState: state, Cluster: c}
	// The peers must not hear that this node needs no deletes before island mode and the migration
	// have looked for their files.
	r.releaseDeletes = f.HoldDeletes()
	if r.Imports, err = imports.New(env.dir, c, f, env.componentLogger("imports"), reg); err != nil {
		return nil, err
	}
	r.Digests = consistency.New(consistency.Options{
		Cluster: c, FSM: f, Logger: env.componentLogger("digest"), Registerer: reg,
		Interval: cmp.Or(cfg.Cluster.DigestInterval, -1), // Package consistency disables the check with a negative interval.
	})
	s.registerRetention(env, c, f)
	c.Leadership.AddTask(raftnode.LeaderTask{Name: "deny rules", Every: denySweepInterval, Do: func(ctx context.Context) error {
		now, _ := c.Clock.TrustedTime()
		return c.Requests.PutAsLeader(ctx, deny.Expired(f, now))
	}})
	protocol.MemoryField.Publish(c.Reporter, env.memory.Report)
	startCapacity := capacity.Register(c, f, cfg.Storage.MaxSeries, reg)

	if err := c.Start(); err != nil {
		return nil, fmt.Errorf("start cluster: %w", err)
	}
	startCapacity()
	r.Appender = appender.New(appender.Options{
		FSM: f, Proposer: c.Requests, Clock: c.Clock, ZeroSamples: cfg.Features.has("created-timestamp-zero-ingestion"),
		Timeout: maxStall(c),
		Logger:  env.componentLogger("appender"), Registerer: reg,
	})
	r.Island = island.New(island.Options{
		Dir: env.dir, After: cfg.Cluster.IslandAfter, Cluster: c, FSM: f, Imports: r.Imports, Appendable: r.Appender,
		StartTimestamps: cfg.Features.has("st-storage"), Changed: replaceableNotification(s.notifications),
		Logger: env.componentLogger("island"), Registerer: reg,
	})
	env.shutdown.Defer(r.Island.Stop) // By then, the scrapes and queries that use its store have ended.
	return r, nil
}

// clusterConfig returns the configuration of Raft and of the transport between the nodes.
func (s *Server) clusterConfig(env environment) cluster.Config {
	cfg := &s.cfg
	c := cfg.Cluster.Node
	c.Dir, c.Logger, c.Registerer = env.dir, env.componentLogger("cluster"), env.registerer
	if c.QuotaExhausted == nil {
		c.QuotaExhausted = new(cpu.QuotaMeter).IsExhausted
	}
	c.HTTPAddress = s.web.PublishedAddress(c.NodeID)
	c.Version = nodeVersion(ownVersion(), version.GetRevision())
	c.MaxStaleness = cfg.Web.API.Reads.MaxStaleness
	if timeout := cmp.Or(c.ElectionTimeout, cluster.DefaultElectionTimeout); c.MaxStaleness > 0 && c.MaxStaleness < 2*timeout {
		s.logger.Warn("--query.max-staleness is less than twice --cluster.election-timeout, so bounded reads can fail while a silent leader is replaced",
			"max_staleness", c.MaxStaleness, "election_timeout", timeout)
	}
	c.Settings = s.localSettings
	c.Retention = s.localRetention
	c.OnFatal = s.reportFatal
	if cfg.Cluster.ScaleMinFree {
		c.MinFree = min(c.MinFree, disk.DefaultMinFree(cfg.DataDir))
	}
	return c
}

// registerConfiguration connects this node's flags and files to n: the node follows the cluster's
// labels, pushes and requirements, and reports its own. It must be called before n starts.
func (s *Server) registerConfiguration(n *cluster.Node, state *fsm.FSM) error {
	protocol.DefaultWindowAttr.Publish(n.Reporter, func() time.Duration { return reload.DefaultWindow })
	n.Leadership.BeforeTerm(s.reloader.SyncExternalLabels)
	s.reloader.Pushed.Join(n, state)
	if err := s.registerGuard(n, state); err != nil {
		return err
	}
	s.openRestartGate(n)
	protocol.LocalFlagsField.Publish(n.Reporter, func() map[string]string { return localFlags(&s.cfg) })
	protocol.ConfigHashField.Publish(n.Reporter, func() string { return s.reloader.Config().Hash })
	protocol.ReloadFailedField.PublishOptional(n.Reporter, func() (bool, bool) {
		ok, _ := s.reloader.LastReload()
		return true, !ok
	})
	protocol.ReloadErrorField.PublishOptional(n.Reporter, s.reloader.Failure)
	return nil
}

// maxStall returns how long scrapes and rules wait for a commit. It leaves time to replace a
// leader that cannot commit, and for one failed election.
func maxStall(c *cluster.Node) time.Duration { return max(10*time.Second, 3*c.ElectionTimeout()) }

// enableIsland lets the node enter island mode when it loses quorum. It must be called after
// startRuler.
func (r *replication) enableIsland(env environment) {
	r.Island.Start()
	env.shutdown.DeferFunc(r.Island.Interrupt)
}

// deferLeadershipTransfer registers a shutdown step that transfers leadership to another node.
func (r *replication) deferLeadershipTransfer(env environment) {
	env.shutdown.DeferTimeout(transferTimeout, func(ctx context.Context) error {
		r.Cluster.Failover.HandOver(ctx)
		return nil
	})
}

// localSettings returns the replicated settings according to this node's flags and configuration
// file. They take effect once a majority of the voters has the same values.
func (s *Server) localSettings() entry.Settings {
	c := s.reloader.Config()
	settings := c.Settings()
	settings.ReplicaLabels = strings.Join(s.cfg.Storage.ReplicaLabels, "\n")
	if settings.Bucket = s.cfg.LongTerm.ConfigFile != ""; settings.Bucket {
		settings.BucketRetention = c.Policy.Policy.Extend(s.cfg.LongTerm.Retention)
	}
	return settings
}

// localRetention returns the retention that this node is configured with.
func (s *Server) localRetention() settings.Retention {
	c := s.reloader.Config()
	limits := s.localRetentionLimits(c)
	return settings.Retention{
		Time: limits.Time, Size: limits.Size, Policy: c.Policy.Vote, UndoWindow: s.cfg.Storage.UndoWindow,
		DefaultRule: c.Policy.Policy.DefaultRetention(),
		Percentage:  c.File.StorageConfig.TSDBConfig.Retention.Percentage,
	}
}
