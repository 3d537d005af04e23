// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
)

// core is what the parts of a node share: who it is, what it stands on, and its ways to the others. Open and Start fill it in
// before any part runs.
type core struct {
	life

	cfg     Config
	id      string
	noted   string // id of the cluster, as an earlier process of this node has noted it; see clusterID
	logger  *slog.Logger
	limit   liblog.Limiter // of what would be logged all the time
	metrics *metrics
	started time.Time

	disk      *diskspace.Disk
	recovery  *recovery.State
	fsm       *fsm.FSM
	fresh     *flow.Freshness
	log       *raftlog.Stores
	snapshots *snapshots.Store
	raft      *raft.Raft
	transport raftnet.Transport
	running   atomic.Pointer[raft.Raft] // nil until raft is set

	door       *wire.Door
	calls      *wire.Calls
	advertise  *gossip.Advertised
	gossip     *gossip.Gossip
	table      *peers.Table
	clock      *peers.Clock
	elections  peers.Elections
	attributes attributeRegistry

	transferring atomic.Bool                  // a leadership transfer of ours is under way
	removed      atomic.Pointer[removedError] // nil unless this node was taken out of the cluster

	leaderMu  sync.Mutex // protects the following
	leaderCtx context.Context
	endLeader context.CancelFunc

	bucketRetention atomic.Int64 // see SetBucketRetention
}

// ID returns the node's id.
func (c *core) ID() string { return c.id }

// Leader returns the id of the leader as this node knows it, at most an election timeout old.
func (c *core) Leader() (id string, ok bool) {
	if c.raft.State() == raft.Shutdown {
		return "", false
	}
	_, lid := c.raft.LeaderWithID()
	return string(lid), lid != ""
}

// IsLeader tells whether this node takes itself for the leader.
func (c *core) IsLeader() bool { return c.raft.State() == raft.Leader }

// servers returns the members of the latest Raft configuration, none before Raft has started.
func (c *core) servers() []raft.Server {
	r := c.running.Load()
	if r == nil {
		return nil
	}
	return r.GetConfiguration().Configuration().Servers
}

// committed is Raft's commit index, 0 before Raft has started.
func (c *core) committed() uint64 {
	if r := c.running.Load(); r != nil {
		return r.CommitIndex()
	}
	return 0
}

// others are the ids of all members but this node.
func (c *core) others() []string {
	return slices.DeleteFunc(c.Servers(), func(id string) bool { return id == c.id })
}

// Voters are the ids of the members that vote.
func (c *core) Voters() []string { return raftnet.Voters(c.servers()) }

// leading returns Raft's term, and whether this node leads it.
func (c *core) leading() (term uint64, leads bool) {
	for {
		term, leads = c.raft.CurrentTerm(), c.IsLeader()
		if c.raft.CurrentTerm() == term { // Raft steps down before it enters another one
			return term, leads
		}
	}
}

// hasState reports whether this node has ever been part of a cluster. Such a node never forms one.
func (c *core) hasState() bool {
	return len(c.servers()) > 0 || c.raft.LastIndex() > 0 || c.raft.CurrentTerm() > 0
}

// applied is the index that the state machine has reached.
func (c *core) applied() uint64 {
	index, _ := c.fsm.Applied()
	return index
}

// clusterID is the id of this node's cluster, "" until the first leader's settings have been applied here. After a restart
// the state machine may know it only when a leader has told what is committed; until then it is the one noted before, so
// that nothing is taken from another cluster meanwhile.
func (c *core) clusterID() string {
	if id := c.fsm.Settings().ClusterID; id != "" {
		return id
	}
	return c.noted
}

func (c *core) raftDir() string { return filepath.Join(c.cfg.Dir, "raft") }

// address returns where node id can be reached now, or "". Gossip is asked first: nodes may come back under new addresses, and
// then the addresses in the Raft configuration are wrong just when a leader, who could correct them, is still to be elected.
func (c *core) address(id string) string {
	if id == c.id {
		return c.door.Self()
	}
	if c.gossip != nil {
		if a := c.gossip.Address(id); a != "" {
			return a
		}
	}
	for _, s := range c.servers() {
		if string(s.ID) == id {
			_, addr := raftnet.SplitTarget(s.Address) // see configured
			return addr
		}
	}
	return ""
}

// Servers are the ids of all members.
func (c *core) Servers() (ids []string) {
	for _, s := range c.servers() {
		ids = append(ids, string(s.ID))
	}
	return ids
}

// Reports is what the other members have said of themselves within the last second, by id.
func (c *core) Reports() map[string]peers.Report { return c.table.Fresh(c.others()) }
