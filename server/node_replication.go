// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/capacity"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/retention"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/island"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// ReplicationOptions configure StartReplication.
type ReplicationOptions struct {
	// Cluster configures Raft and the peer transport. Dir, Logger and Registerer are taken from the
	// Env. Retention is required.
	Cluster cluster.Config
	// BeforeStart, if not nil, is called before the node joins the cluster. Callbacks and status
	// fields must be registered by then. An error ends the start.
	BeforeStart func(*cluster.Node) error
	// DigestInterval is the time between consistency checks. 0 disables them.
	DigestInterval time.Duration
	// MaxSeries is the number of series that this node can hold, or capacity.Auto. 0 means no
	// limit.
	MaxSeries int64
	// RetentionPolicy returns the policy whose hash is in Cluster.Retention.
	RetentionPolicy func() expiry.Policy
	// ZeroSamples enables the ingestion of a zero sample at the start timestamp of a series.
	ZeroSamples bool
	// StartTimestamps must have the value that was passed to OpenState.
	StartTimestamps bool
	// IslandAfter is how long a node without quorum waits before it enters island mode, the
	// degraded mode in which it scrapes and alerts on its own. 0 disables island mode.
	IslandAfter time.Duration
	// IslandChanged receives a notice for users when island mode changes, and "" when it ends.
	IslandChanged func(notice string)
}

// Replication is a node's membership in the cluster, together with the write paths into the Raft
// log.
type Replication struct {
	*State
	Cluster  *cluster.Node
	Imports  *imports.Importer
	Digests  *consistency.Comparer
	Appender *appender.Appendable
	Island   *island.Island

	releaseDeletes func()                                                 // Called by StartMigration.
	scraper        interface{ AwaitIslandScrapes(context.Context) error } // Set by StartScraper for StartRuler.
}

// denySweepInterval is how often the leader deletes the expired deny rules, which have no effect.
const denySweepInterval = 10 * time.Minute

// StartReplication joins the cluster and starts applying the Raft log to state. It does not wait
// for the node to catch up. Island mode stays off until EnableIsland is called.
func StartReplication(env Env, state *State, o ReplicationOptions) (*Replication, error) {
	f, reg := state.FSM, env.Registerer
	o.Cluster.Dir, o.Cluster.Logger, o.Cluster.Registerer = env.Dir, env.ComponentLogger("cluster"), reg
	c, err := cluster.Open(o.Cluster, f, state.snapshots)
	if err != nil {
		return nil, fmt.Errorf("start cluster: %w", err)
	}
	env.Shutdown.DeferTimeout(clusterTimeout, func(ctx context.Context) error {
		if err := c.Shutdown(ctx); err != nil {
			return fmt.Errorf("stop cluster: %w", err)
		}
		return nil
	})
	if o.BeforeStart != nil {
		if err := o.BeforeStart(c); err != nil {
			return nil, err
		}
	}

	// These register RPC handlers, leader tasks and node attributes, so they precede c.Start.
	r := &Replication{State: state, Cluster: c}
	// The peers must not hear that this node needs no deletes before island mode and the migration
	// have looked for their files.
	r.releaseDeletes = f.HoldDeletes()
	if r.Imports, err = imports.New(env.Dir, c, f, env.ComponentLogger("imports"), reg); err != nil {
		return nil, err
	}
	r.Digests = consistency.New(consistency.Options{
		Cluster: c, FSM: f, Logger: env.ComponentLogger("digest"), Registerer: reg,
		Interval: cmp.Or(o.DigestInterval, -1), // Package consistency disables the check with a negative interval.
	})
	limits := func() (time.Duration, int64) {
		own := o.Cluster.Retention()
		if own.Percentage > 0 {
			own.Size = cmp.Or(c.Settings.Volume().Share(own.Percentage), own.Size)
		}
		return own.Time, own.Size
	}
	notUploaded := shipper.OldestNotUploaded(f)
	c.Maintenance.SetOldestNotUploaded(notUploaded)
	retention.Register(c, f, limits, o.RetentionPolicy, notUploaded, env.ComponentLogger("retention"), reg)
	c.Leadership.AddTask(raftnode.LeaderTask{Name: "deny rules", Every: denySweepInterval, Do: func(ctx context.Context) error {
		now, _ := c.Clock.TrustedTime()
		return c.Requests.PutAsLeader(ctx, deny.Expired(f, now))
	}})
	protocol.MemoryField.Publish(c.Reporter, env.Memory.Report)
	startCapacity := capacity.Register(c, f, o.MaxSeries, reg)

	if err := c.Start(); err != nil {
		return nil, fmt.Errorf("start cluster: %w", err)
	}
	startCapacity()
	r.Appender = appender.New(appender.Options{
		FSM: f, Proposer: c.Requests, Clock: c.Clock, ZeroSamples: o.ZeroSamples, Timeout: maxStall(c),
		Logger: env.ComponentLogger("appender"), Registerer: reg,
	})
	r.Island = island.New(island.Options{
		Dir: env.Dir, After: o.IslandAfter, Cluster: c, FSM: f, Imports: r.Imports, Appendable: r.Appender,
		StartTimestamps: o.StartTimestamps, Changed: o.IslandChanged,
		Logger: env.ComponentLogger("island"), Registerer: reg,
	})
	env.Shutdown.Defer(r.Island.Stop) // By then, the scrapes and queries that use its store have ended.
	return r, nil
}

// maxStall returns how long scrapes and rules wait for a commit. It leaves time to replace a
// leader that cannot commit, and for one failed election.
func maxStall(c *cluster.Node) time.Duration { return max(10*time.Second, 3*c.ElectionTimeout()) }

// EnableIsland lets the node enter island mode when it loses quorum. It must be called after
// StartRuler.
func (r *Replication) EnableIsland(env Env) {
	r.Island.Start()
	env.Shutdown.DeferFunc(r.Island.Interrupt)
}

// DeferLeadershipTransfer registers a shutdown step that transfers leadership to another node.
func (r *Replication) DeferLeadershipTransfer(env Env) {
	env.Shutdown.DeferTimeout(transferTimeout, func(ctx context.Context) error {
		r.Cluster.Failover.HandOver(ctx)
		return nil
	})
}
