// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/hashicorp/raft-wal/types"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

// MaxEntryBytes bounds one log entry. raft-wal refuses entries above 64 MiB; half of it leaves room for framing.
const MaxEntryBytes = 32 << 20

// Config of a node. Zero values mean the default named with the field.
type Config struct {
	// Dir is the data directory; the package owns <Dir>/raft and <Dir>/snapshots-raft.
	Dir string
	// NodeID is the name of this node in the Raft configuration, for ever. "" = the one kept in the data
	// directory, else the host name with a random end. Never derive it from an address: addresses change.
	NodeID string

	// ListenAddress is for everything between nodes, host:port; port 0 picks a free one.
	// AdvertiseAddress is what the other nodes dial; "" = the listening one, or for a wildcard the address of this machine
	// that the peers can reach, see gossip.Advertise. A host name is allowed and is resolved at each dial.
	ListenAddress, AdvertiseAddress string
	// Credentials makes those of a node (default wire.Public, with which everybody gets in).
	Credentials func(id string) (*wire.Credentials, error)
	// Peers are addresses of other nodes (host:port); all addresses of a name are tried, again and again, for ever.
	Peers []string
	// Siblings finds further peers, and nodes that will not come back. nil: nobody does.
	Siblings Siblings
	// EphemeralDir tells that what was in Dir is gone for ever when Dir is empty: nobody can bring a volume back.
	EphemeralDir bool
	// BootstrapExpect is how many nodes form a new cluster (default 1). With 1 and no peers the node is a cluster
	// of its own at once; with 1 and peers it waits to be added to theirs. Ignored once the node has state.
	BootstrapExpect int

	// HTTPAddress and Version are told to the other nodes, the address with the advertised host in place of a wildcard.
	HTTPAddress, Version string

	// LogStore is raftlog.WAL (default) or raftlog.BoltDB, for the life of the data directory.
	LogStore string
	// LogSegmentBytes is the segment size of the WAL (default 64 MiB). Space is given back in whole segments.
	LogSegmentBytes int
	// LogWriteTimeout bounds one write to the log or to the vote store (default 5 s). A disk that hangs longer
	// makes the node call OnFatal. Too low: a busy disk stops healthy nodes. Too high: a leader with a hung disk
	// holds up all writes that long, for its heartbeats go on (raft#503).
	LogWriteTimeout time.Duration

	// MinFree is how many bytes of the disk this node leaves alone (0: it does not look). With less it is not ready,
	// hands the leadership over and takes no appends; with less than half of it, no entries at all. It goes on by
	// itself when a tenth more is free. Too low: what a running flush or merge still writes fills the disk. At least two
	// segments of the WAL: the next one is allocated whole, and must fit until the node writes nothing more to its log.
	MinFree int64
	// RecoveryWait is how long a voter that has lost its log or its vote stays without a vote at least (default
	// 10 s): longer than a vote that it gave before may be on its way.
	RecoveryWait time.Duration

	// SnapshotLogBytes, SnapshotEntries and SnapshotAge each trigger a Raft snapshot: that much log since the last
	// one (default 16 MiB, 200,000 entries), or that long ago with something new since (default 30 min). Lower:
	// shorter replay after a crash, more written to the disk. A jitter of a quarter keeps the nodes from doing it together.
	// With many series more log is waited for, see seriesLogBytes.
	SnapshotLogBytes, SnapshotEntries int64
	SnapshotAge                       time.Duration
	// TrailingLogBytes of log stay behind a snapshot for slow followers (default 64 MiB), by the mean entry size.
	TrailingLogBytes int64

	// UnshippedLogBytes bounds the log that is kept for remote stores which have not got it yet (default 1 GiB), by the
	// mean entry size. Lower: what they miss when they are away for long. Higher: room on the disk.
	UnshippedLogBytes int64

	// SnapshotMaxRate bounds the bytes a second of its snapshots that this node sends to nodes which are too far
	// behind for the log (default: no bound). Too low: such a node needs longer, and the log grows meanwhile. Too
	// high: the transfer takes disk and network from writes and queries.
	SnapshotMaxRate int64

	// MaxInFlightBytes bounds the entries being proposed on this node at once (default 64 MiB, and less on a small node: each is
	// in memory several times, encoded for each of the other nodes and decoded).
	MaxInFlightBytes int64
	// MaxStaleness: a node that has not been confirmed as fresh for longer is not ready (default 10 s).
	MaxStaleness time.Duration

	// Settings returns the replicated settings as this node is configured, including Bucket and
	// BucketRetention. The leader replicates the values that a majority of all voters agrees on.
	// ClusterID is kept and MinVersion is never lowered. nil leaves the settings unchanged.
	Settings func() entry.Settings
	// Retention returns this node's vote for Node.AgreedRetention. nil keeps everything.
	Retention func() Retention
	// Now is the wall clock (default time.Now).
	Now func() time.Time

	Logger     *slog.Logger
	Registerer prometheus.Registerer
	// OnFatal is called at most once, on its own goroutine, when the process must exit: a failing or hung log
	// disk, or a Raft state that only a restart leaves. Required.
	OnFatal func(error)

	Hooks Hooks
}

// withDefaults returns a checked copy.
func (c Config) withDefaults() (Config, error) {
	if c.Dir == "" {
		return c, errors.New("no data directory")
	}
	if c.OnFatal == nil {
		return c, errors.New("no OnFatal")
	}
	if c.BootstrapExpect < 0 {
		return c, fmt.Errorf("bootstrap-expect %d is negative", c.BootstrapExpect)
	}
	if err := gossip.CheckPeers(c.Peers); err != nil {
		return c, err
	}
	c.ListenAddress = cmp.Or(c.ListenAddress, "0.0.0.0:9190")
	c.LogStore = cmp.Or(c.LogStore, raftlog.WAL)
	if c.LogStore != raftlog.WAL && c.LogStore != raftlog.BoltDB {
		return c, fmt.Errorf("unknown log store %q (want %s or %s)", c.LogStore, raftlog.WAL, raftlog.BoltDB)
	}
	c.BootstrapExpect = cmp.Or(c.BootstrapExpect, 1)
	c.LogSegmentBytes = cmp.Or(c.LogSegmentBytes, 64<<20)
	c.LogWriteTimeout = cmp.Or(c.LogWriteTimeout, 5*time.Second)
	c.RecoveryWait = cmp.Or(c.RecoveryWait, 10*time.Second)
	c.SnapshotLogBytes = cmp.Or(c.SnapshotLogBytes, 16<<20)
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, 200_000)
	c.SnapshotAge = cmp.Or(c.SnapshotAge, 30*time.Minute)
	c.TrailingLogBytes = cmp.Or(c.TrailingLogBytes, 64<<20)
	c.UnshippedLogBytes = cmp.Or(c.UnshippedLogBytes, 1<<30)
	c.MaxInFlightBytes = cmp.Or(c.MaxInFlightBytes, memory.Share(1./16, 64<<20))
	c.MaxStaleness = cmp.Or(c.MaxStaleness, 10*time.Second)
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Credentials == nil {
		c.Credentials = wire.Public
	}
	if c.Hooks.Room == nil {
		c.Hooks.Room = durable.Room
	}
	if c.Hooks.Network == nil {
		c.Hooks.Network = wire.TCP{}
	}
	c.Hooks.CommitTimeout = cmp.Or(c.Hooks.CommitTimeout, commitTimeout)
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if least := 2 * int64(c.LogSegmentBytes); c.LogStore == raftlog.WAL && c.MinFree > 0 && c.MinFree < least {
		c.Logger.Warn("More room is left on the disk than was asked for: two segments of the Raft log", "min_free", least, "asked", c.MinFree)
		c.MinFree = least
	}
	return c, nil
}

// Hooks let tests stand between a node and its network and disk. The zero value is for everybody else.
type Hooks struct {
	Network wire.Network
	// Room takes the place of durable.Room.
	Room func(dir string) (free, total int64, err error)
	// LogFiles are those of the WAL. BeforeWrite runs before each write to the log, the term or the vote, with no lock held.
	LogFiles    types.VFS
	BeforeWrite func()
	// CommitTimeout takes the place of commitTimeout: most work of an idle cluster are the messages that it causes.
	CommitTimeout time.Duration
	// Snapshot runs before each of Raft's; its error is the result.
	Snapshot func() error
}
