// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft-wal/types"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/membership"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/replication"
	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/memory"
)

// MaxEntryBytes is the maximum size of a log entry. It is half of raft-wal's limit of 64 MiB, which
// leaves ample space for framing.
const MaxEntryBytes = replication.MaxEntryBytes

// DefaultElectionTimeout is the default of Config.ElectionTimeout. A silent leader is replaced after
// this time, and one that cannot commit after 1.5 times as long. Both must fit into the default
// staleness limit of 10 s.
const DefaultElectionTimeout = 5 * time.Second

// commitTimeout is how soon an idle follower learns that an entry is committed. Package raftnode
// pauses the empty messages that it triggers once the follower is up to date.
const commitTimeout = 10 * time.Millisecond

// The range of Config.ElectionTimeout.
const (
	MinElectionTimeout = time.Second
	MaxElectionTimeout = time.Minute
)

// Config configures a Node. A zero value selects the default that the field's comment gives.
type Config struct {
	// Dir is the data directory. This package owns <Dir>/raft and <Dir>/snapshots-raft.
	Dir string
	// NodeID permanently identifies this node in the Raft configuration. The default is the ID
	// stored in the data directory or, for a new node, the host name with a random suffix. Never
	// derive it from an address, because addresses change.
	NodeID string

	// ListenAddress is the host:port for all traffic between nodes. Port 0 picks a free port.
	//
	// AdvertiseAddress is the address that other nodes dial. It defaults to ListenAddress or, if
	// that is a wildcard, to an address of this machine that the peers can reach (see
	// gossip.Advertise). A host name is resolved on every dial.
	ListenAddress, AdvertiseAddress string
	// Credentials returns the TLS credentials for a node ID. A node without them admits no other
	// node, and listens on loopback by default. Open then fails if the node expects peers, or is a
	// member of a larger cluster.
	Credentials func(id string) (*transport.Credentials, error)
	keyless     bool // Whether Credentials was nil before withDefaults.
	// Peers lists other nodes as host:port. Every address that a name resolves to is tried, and
	// attempts are repeated indefinitely.
	Peers []string
	// Siblings discovers additional peers and reports nodes that will not come back. It may be nil.
	Siblings Siblings
	// EphemeralDir declares that an empty Dir means that its former content is permanently lost,
	// because there is no volume that could be attached again.
	EphemeralDir bool
	// BootstrapExpect is the number of nodes that form a new cluster (default 1). With 1 and no
	// peers, the node immediately forms a single-node cluster. With 1 and peers, it waits to be
	// added to their cluster, unless its only peer is itself. A DNS name or Siblings count as the
	// node itself only if BootstrapExpect is 1 rather than 0. It is ignored once the node has Raft
	// state.
	BootstrapExpect    int
	bootstrapExpectSet bool // Whether BootstrapExpect was not 0 before withDefaults.

	// HTTPAddress and Version are published to the other nodes. A wildcard host in HTTPAddress is
	// replaced with the advertised host.
	HTTPAddress, Version string

	// LogStore is raftlog.WAL (default) or raftlog.BoltDB. It cannot be changed for an existing
	// data directory.
	LogStore string
	// LogSegmentBytes is the segment size of the log (default 64 MiB). Disk space is freed in whole
	// segments.
	LogSegmentBytes int
	// ElectionTimeout is how long the leader may be silent before it is replaced (default
	// DefaultElectionTimeout). The other timeouts between nodes are proportional to it. A leader
	// whose process has exited is replaced at once, whatever the value.
	ElectionTimeout time.Duration
	// QuotaExhausted reports whether the process has used up its CPU quota. The node then waits longer
	// before it replaces a leader that commits nothing. Optional.
	QuotaExhausted func() bool

	// UpgradeUndoWindow is how long the cluster keeps its log format level after all members support a
	// higher one, unless settings.Manager.ConfirmUpgrade is called. The longest value of any member applies. The
	// default is to raise the level at once.
	UpgradeUndoWindow time.Duration

	// LogWriteTimeout makes the node call OnFatal if one write to the log or the stable store takes
	// longer. The default is no limit, because a leader with a hung disk is replaced, and a restart
	// does not repair a disk.
	LogWriteTimeout time.Duration

	// MinFree is the disk space in bytes that this node keeps free. 0 disables the check. Below
	// MinFree, the node transfers the leadership, and is not ready while a quorum has space. Without
	// such a quorum, the cluster rejects samples. Below half of MinFree, the node stops replicating
	// them. It resumes when the free space is 10% above the threshold.
	//
	// If the value is too low, a flush that is already running can fill the disk. With the WAL, it is
	// raised to at least two segments, because a new segment is preallocated at once.
	MinFree int64
	// RecoveryWait is the minimum time for which a voter that has lost its log or its recorded vote
	// does not vote (default 10 s). It must be longer than an earlier vote can be in flight.
	RecoveryWait time.Duration

	// SnapshotLogBytes, SnapshotEntries and SnapshotAge each trigger a Raft snapshot. The first two
	// limit the log written since the last snapshot (default 16 MiB and 200,000 entries).
	// SnapshotAge limits the time since the last snapshot, provided that there are new entries
	// (default 30 min).
	//
	// Lower values shorten the replay after a crash and cost more disk writes. A jitter of 25%
	// keeps nodes from taking snapshots at the same time. The byte limit grows with the number of
	// series; see logBytesPerSeries in package maintenance.
	SnapshotLogBytes, SnapshotEntries int64
	SnapshotAge                       time.Duration
	// TrailingLogBytes is how much log is kept before a snapshot for slow followers. It is converted
	// to a number of entries using the mean entry size. The default is 64 MiB, or as much as a member
	// has missed in an hour if the disk has the space.
	TrailingLogBytes int64
	trailingLogSet   bool // Whether TrailingLogBytes was not 0 before withDefaults.

	// UnshippedLogBytes limits the log that is kept for remote-write endpoints that have not
	// received it yet. It is converted using the mean entry size. The default is 1 GiB or two hours
	// of the log, whichever is more. Either way, the log uses only space that writes do not need.
	UnshippedLogBytes int64
	unshippedLogSet   bool // Whether UnshippedLogBytes was not 0 before withDefaults.
	// defaultUnshippedLogBytes replaces the 1 GiB in tests.
	defaultUnshippedLogBytes int64

	// SnapshotMaxRate limits the bytes per second at which this node sends snapshots to nodes that
	// are too far behind to catch up from the log (default: no limit). A low value slows the
	// catch-up, during which the log grows. A high value takes disk and network bandwidth from
	// writes and queries.
	SnapshotMaxRate int64

	// MaxInFlightBytes limits the total size of the proposals in flight on this node. The default
	// is 64 MiB, or less on a node with little memory, because each entry is in memory several
	// times: once encoded for each other node, and once decoded. The limit applies separately to
	// the leader's own writes, such as rule results.
	MaxInFlightBytes int64
	// MaxStaleness is the staleness above which the node is not ready (default 10 s).
	MaxStaleness time.Duration

	// Settings returns the replicated settings as this node is configured, including Bucket and
	// BucketRetention. The leader replicates the values that a majority of all voters agrees on.
	// ClusterID and MinVersion are ignored. nil leaves the settings unchanged.
	Settings func() entry.Settings
	// Retention returns this node's vote on the retention. nil keeps everything.
	Retention func() settings.Retention
	// Now returns the wall clock time (default time.Now).
	Now func() time.Time
	// loopback is the result of membership.LoopbackID, unless a test sets it.
	loopback string
	// interfaceIPs is gossip.InterfaceIPs, unless a test sets it.
	interfaceIPs func() []net.IP

	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// OnFatal is called at most once, on its own goroutine, when the process must exit. The causes
	// include a failing or hung log disk and a Raft state that only a restart can fix. It is
	// required.
	OnFatal func(error)

	Hooks Hooks
}

// Siblings discovers the nodes that one orchestrator runs, such as the pods of a Kubernetes
// StatefulSet. The orchestrator knows where the nodes are and how many there should be.
type Siblings interface {
	// Addresses returns the hosts of all running nodes, possibly including this one. They must
	// listen on the same port as this node.
	Addresses(ctx context.Context) ([]string, error)
	// Dropped returns those of the given nodes that the orchestrator no longer runs and will not
	// restart with their data.
	Dropped(ctx context.Context, nodes []string) ([]string, error)
}

// ExpectsPeers reports whether c configures a node that looks for other nodes, or waits for them.
func (c Config) ExpectsPeers() bool {
	return len(c.Peers) > 0 || c.Siblings != nil || c.BootstrapExpect > 1
}

// withDefaults validates c and returns a copy with the defaults filled in.
func (c Config) withDefaults() (Config, error) {
	c.loopback = cmp.Or(c.loopback, membership.LoopbackID())
	if c.interfaceIPs == nil {
		c.interfaceIPs = gossip.InterfaceIPs
	}
	if c.Dir == "" {
		return c, errors.New("no data directory")
	}
	if c.OnFatal == nil {
		return c, errors.New("OnFatal is required")
	}
	if c.BootstrapExpect < 0 {
		return c, fmt.Errorf("bootstrap-expect %d is negative", c.BootstrapExpect)
	}
	if err := gossip.CheckPeers(c.Peers); err != nil {
		return c, err
	}
	if c.Credentials == nil {
		if c.ExpectsPeers() {
			return c, errors.New("a node with peers needs credentials; set Credentials to a function that calls transport.KeyFileCredentials")
		}
		c.Credentials, c.keyless = transport.RandomCredentials, true
		c.ListenAddress = cmp.Or(c.ListenAddress, config.SingleNodeAddress)
	}
	c.ListenAddress = cmp.Or(c.ListenAddress, "0.0.0.0:9190")
	c.LogStore = cmp.Or(c.LogStore, raftlog.WAL)
	if c.LogStore != raftlog.WAL && c.LogStore != raftlog.BoltDB {
		return c, fmt.Errorf("unknown log store %q (want %s or %s)", c.LogStore, raftlog.WAL, raftlog.BoltDB)
	}
	c.bootstrapExpectSet = c.BootstrapExpect != 0
	c.BootstrapExpect = cmp.Or(c.BootstrapExpect, 1)
	c.LogSegmentBytes = cmp.Or(c.LogSegmentBytes, 64<<20)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, DefaultElectionTimeout)
	if c.ElectionTimeout < MinElectionTimeout || c.ElectionTimeout > MaxElectionTimeout {
		return c, fmt.Errorf("--cluster.election-timeout must be between %s and %s, got %s", MinElectionTimeout, MaxElectionTimeout, c.ElectionTimeout)
	}
	c.RecoveryWait = cmp.Or(c.RecoveryWait, 10*time.Second)
	c.SnapshotLogBytes = cmp.Or(c.SnapshotLogBytes, 16<<20)
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, 200_000)
	c.SnapshotAge = cmp.Or(c.SnapshotAge, 30*time.Minute)
	c.trailingLogSet = c.TrailingLogBytes != 0
	c.TrailingLogBytes = cmp.Or(c.TrailingLogBytes, c.Hooks.DefaultTrailingLogBytes, 64<<20)
	c.unshippedLogSet = c.UnshippedLogBytes != 0
	c.UnshippedLogBytes = cmp.Or(c.UnshippedLogBytes, c.defaultUnshippedLogBytes, 1<<30)
	c.MaxInFlightBytes = cmp.Or(c.MaxInFlightBytes, memory.MaxProposalBytes())
	c.MaxStaleness = cmp.Or(c.MaxStaleness, 10*time.Second)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Hooks.Room == nil {
		c.Hooks.Room = durable.DiskSpace
	}
	if c.Hooks.Network == nil {
		c.Hooks.Network = transport.TCP{}
	}
	c.Hooks.CommitTimeout = cmp.Or(c.Hooks.CommitTimeout, commitTimeout)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	least := 2 * int64(c.LogSegmentBytes)
	if c.LogStore == raftlog.WAL && c.MinFree > 0 && c.MinFree < least {
		c.Logger.Warn("Raising the minimum free disk space to two segments of the Raft log", "min_free", least, "configured", c.MinFree)
		c.MinFree = least
	}
	return c, nil
}

// Hooks let tests intercept a node's access to the network and the disk. Production code uses the
// zero value.
type Hooks struct {
	Network transport.Network
	// Room replaces durable.DiskSpace, which returns the free and the total disk space.
	Room func(dir string) (free, total int64, err error)
	// LogFiles is the file system of the WAL. BeforeWrite runs before each write of the log, the
	// term or the vote, with no lock held.
	LogFiles    types.VFS
	BeforeWrite func()
	// CommitTimeout overrides Raft's commit timeout. It is the delay with which followers learn
	// that the last entry is committed.
	CommitTimeout time.Duration
	// DefaultTrailingLogBytes replaces the 64 MiB of Config.TrailingLogBytes. Unlike with that field,
	// the node still keeps the log for absent members.
	DefaultTrailingLogBytes int64
	// Snapshot runs before each Raft snapshot. If it returns an error, the snapshot fails with that
	// error.
	Snapshot func() error
	// AfterApply runs after each log entry, as part of applying it.
	AfterApply func()
	// BeforeRestore runs before another node's snapshot is loaded, as part of loading it.
	BeforeRestore func()
}

// normalLogBytes returns the size of the Raft log without a backlog for remote-write endpoints.
func (c *Config) normalLogBytes() int64 {
	// The first and the last segment take their full size, however few entries they hold.
	return c.TrailingLogBytes + c.SnapshotLogBytes + 2*int64(c.LogSegmentBytes)
}

func (c *Config) dialer() raftnode.DialerConfig {
	return raftnode.DialerConfig{Credentials: c.Credentials, Network: c.Hooks.Network, ElectionTimeout: c.ElectionTimeout}
}
