// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
	"github.com/deucaliondb/deucalion/cluster/files"
	"github.com/deucaliondb/deucalion/cluster/flow"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/machine"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/cluster/recovery"
	"github.com/deucaliondb/deucalion/cluster/snapshots"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// Open opens the Raft state in the data directory and listens, but takes part in nothing yet. f has its state from s.Restore, and
// only Raft may apply to it from now on. The caller keeps f and closes it after Shutdown.
func Open(cfg Config, f *fsm.FSM, s *snapshots.Store) (_ *Node, err error) {
	cfg, err = cfg.withDefaults()
	if err != nil {
		return nil, err
	}
	defer func() { err = durable.Explain(err, cfg.Dir) }()
	dir := filepath.Join(cfg.Dir, "raft")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	fresh := identity.New(dir)
	lost, err := recovery.Open(dir, fresh, cfg.Logger) // before there is an id: a crash in between starts anew
	if err != nil {
		return nil, err
	}
	id, err := identity.Node(dir, cfg.NodeID, cfg.Logger)
	if err != nil {
		return nil, err
	}
	cfg.Logger = cfg.Logger.With("node", id)
	n := assemble(cfg, id, f, s, lost)
	defer func() {
		if err != nil {
			_ = n.abort()
		}
	}()
	if err := durable.SyncDir(cfg.Dir); err != nil { // the directories of the log and of snapshots were made in it
		return nil, err
	}
	if err := n.roomToStart(); err != nil {
		return nil, err
	}
	if err := n.openLog(fresh); err != nil {
		return nil, err
	}
	return n, n.listen()
}

// assemble puts the parts together. None of them runs.
func assemble(cfg Config, id string, f *fsm.FSM, s *snapshots.Store, r *recovery.State) *Node {
	c := &core{
		cfg: cfg, id: id, logger: cfg.Logger, metrics: newMetrics(cfg.Registerer), started: time.Now(),
		fsm: f, fresh: flow.NewFreshness(f), snapshots: s, recovery: r, clock: peers.NewClock(cfg.Now),
		disk: diskspace.New(cfg.Dir, cfg.MinFree, cfg.Hooks.Room, cfg.Logger),
	}
	c.begin()
	c.noted = identity.Cluster(c.raftDir()) // else the state machine will tell
	n := &Node{core: c}
	n.proposer = &proposer{core: c, inflight: flow.NewInflight(cfg.MaxInFlightBytes, c.metrics.inflight), groups: flow.NewGroups(c.commitGroup)}
	n.reader = newReader(c)
	n.leadership = &leadership{core: c, proposer: n.proposer, termMoved: make(chan struct{})}
	n.membership = &membership{core: c, leadership: n.leadership, good: make(map[string]int)}
	n.status = &status{core: c}
	n.founder = &founder{core: c}
	n.fileKinds = map[string]files.Kind{snapshots.Kind: s.Files()}
	n.snapshotter = &snapshotter{core: c, inUse: func(id string) bool { return n.files.InUse(snapshots.Kind, id) }}
	n.watcher = &watcher{core: c, leadership: n.leadership, onDisk: func(l diskspace.Level) {
		f.Storage().SetLowDisk(l != diskspace.OK)
		n.fetcher.DiskChanged()
	}}
	s.Attach(id, f.NoteWriteError)
	persisting, stop := context.WithCancel(context.Background())
	n.persistStop = stop
	n.machine = &machine.Machine{
		FSM: f, Persisting: persisting, Installs: c.metrics.installs, Restored: func() { n.fetcher.Poke() },
		Named: func(id string) error { return identity.NoteCluster(c.raftDir(), id) }, Cluster: c.noted,
	}
	if s.Damaged() > 0 {
		c.metrics.heals.WithLabelValues(partSnapshot).Inc()
	}
	return n
}

// roomToStart refuses a start on a full disk. What was fetched before goes first: it may be what has filled the disk.
func (n *Node) roomToStart() error {
	err := n.disk.CheckStart()
	if err == nil {
		return nil
	}
	dropped, dropErr := n.snapshots.DropFetched()
	if dropErr != nil || !dropped {
		return errors.Join(err, dropErr)
	}
	n.logger.Warn("There was no room to start: what was fetched of another node's snapshot is removed", "err", err)
	return n.disk.CheckStart()
}

// openLog opens log and vote and verifies them. A member of a cluster sets aside what is damaged and gets it back from
// the others; until then it has no vote, see package recovery. A cluster of one has nobody to ask, so it refuses to start.
func (n *Node) openLog(fresh bool) (err error) {
	newest := func() uint64 { index, _ := n.core.snapshots.Newest(); return index }
	index, term := n.snapshots.Newest()
	n.log, err = raftlog.OpenVerified(raftlog.Options{
		Dir: n.raftDir(), Kind: n.cfg.LogStore, SegmentBytes: n.cfg.LogSegmentBytes, WriteTimeout: n.cfg.LogWriteTimeout,
		KeepFrom: n.keepLogFrom, Snapshot: newest, Applied: n.applied, Logger: n.logger, Metrics: raftlog.NewMetrics(n.cfg.Registerer), OnFatal: n.fatal,
		Files: n.cfg.Hooks.LogFiles, BeforeWrite: n.cfg.Hooks.BeforeWrite,
	}, raftlog.Known{
		Snapshot: index, SnapshotTerm: term, Damaged: n.snapshots.Damaged(), New: fresh, TermLost: n.recovery.Active(),
		OtherLog: n.snapshots.OtherLog(),
	}, n.lose)
	if err != nil {
		return err
	}
	if n.snapshots.OtherLog() {
		if err := n.snapshots.LogReplaced(); err != nil {
			return err
		}
	}
	n.Reader = &raftlog.Reader{Log: n.log.Log, Applied: n.applied, Snapshot: newest}
	last, err := n.log.Log.LastIndex()
	n.fsm.SkipDigests(last)
	return err
}

// lose notes that a damaged part of the Raft state is given up, if others hold what was in it: there are other voters in the newest
// good snapshot or, without one, other nodes that this one was told of or has seen. A snapshot that names this node alone counts
// for more than a flag: with it, this node would lead at once, and what is lost would be lost without a word.
func (n *Node) lose(d *raftlog.Damage) error {
	known := false
	if c, ok := n.snapshots.Configuration(); ok {
		known = slices.ContainsFunc(raftnet.Voters(c.Servers), func(id string) bool { return id != n.id })
	} else {
		seen, err := gossip.ReadSeen(filepath.Join(n.raftDir(), gossip.SeenFile))
		if durable.Refused(err) {
			return err
		}
		known = len(n.cfg.Peers) > 0 || n.cfg.Siblings != nil || len(seen) > 0
	}
	if !known {
		return fmt.Errorf("%w; no other node is known that could give back what is lost: keep what can be read with: deucalion recover %s; or"+
			" restore the directory from a backup, or empty it and start anew (if other nodes know this one as a member, it gets everything from them)", d, n.cfg.Dir)
	}
	n.metrics.heals.WithLabelValues(d.Part).Inc()
	return n.recovery.Begin(fmt.Sprintf("%s was damaged: %v", d.File, d.Err))
}

// keepLogFrom returns the index after which the log is kept, whatever Raft wants to remove: that of the older snapshot,
// and what remote stores have not got yet, as long as that is within its budget and the disk has room. Called with every
// truncation.
func (n *Node) keepLogFrom() uint64 {
	keep := n.snapshots.Oldest()
	shipped, ok := n.fsm.ShippedFrom()
	if !ok || shipped >= keep || n.disk.Level() != diskspace.OK || n.log == nil {
		return keep
	}
	last, err := n.log.Log.LastIndex()
	if err != nil {
		return keep
	}
	mean, _ := n.log.MeanBytes()
	budget := uint64(n.cfg.UnshippedLogBytes / mean)
	if last-min(last, shipped) > budget {
		shipped = last - budget
	}
	return min(keep, shipped)
}

func (n *Node) listen() error {
	credentials, err := n.cfg.Credentials(n.id)
	if err != nil {
		return err
	}
	n.door, err = wire.Open(wire.Config{
		Address: n.cfg.ListenAddress, ID: n.id, Network: n.cfg.Hooks.Network, Credentials: credentials, Refused: n.refused,
	})
	if err != nil {
		return fmt.Errorf("--cluster.listen-address: %w", err)
	}
	if n.advertise, err = gossip.Advertise(n.cfg.AdvertiseAddress, n.door.Addr().(*net.TCPAddr), n.cfg.Peers); err != nil {
		return err
	}
	n.cfg.HTTPAddress = n.advertise.Reachable(n.cfg.HTTPAddress)
	n.calls = wire.NewCalls(n.door, wire.Identity{Node: n.id, Cluster: n.clusterID, Address: n.address}, sentinels())
	n.table = peers.NewTable(n.calls, n.clock)
	n.table.SetAttributeObserver(&decodeFailureLog{logger: n.logger, failures: n.metrics.decodeFailures})
	n.fetcher = snapshots.NewFetcher(n.snapshots, &behind{n}, n.calls, n.cfg.Registerer)
	n.Show("catch_up", func() any { return n.fetcher.Progress() })
	n.Go(func(ctx context.Context) { credentials.Watch(ctx, n.logger, n.metrics.badCredentials) })
	return nil
}

// refused tells of somebody who was not let in: a node with another key, or a stranger.
func (c *core) refused(from net.Addr, err error) {
	c.metrics.refusedConns.Inc()
	if c.limit.Allow("refused") {
		c.logger.Warn("Refused a connection", "from", from, "err", err)
	}
}

// behind is this node as the fetcher of snapshots sees it.
type behind struct{ *Node }

func (b *behind) Applied() (index, term uint64) { return b.fsm.Applied() }

func (b *behind) Snapshot(ctx context.Context) error {
	if b.fsm.Err() != nil {
		return nil
	}
	if err := b.snapshotter.snapshotSoon(ctx); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return err
	}
	return nil
}

func (b *behind) Full() error { return b.disk.Full() }
