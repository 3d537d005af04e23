// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package gossip provides peer discovery, using hashicorp/memberlist over package transport. It
// reports which nodes exist and at which addresses. Membership is defined by the Raft
// configuration, and package peers decides which members are up: gossip takes about half a minute
// to drop a dead node.
//
// Nodes that have no cluster yet use the metadata that they gossip (see Meta) to bootstrap one. The
// IDs of the node and of its cluster are stored by identity.go.
//
// Only a peer that has passed mutual TLS reaches memberlist, and such a peer is fully trusted.
// Package transport limits a packet to 64 KiB, and a stream has a deadline and memberlist's limits
// on the size of the state. memberlist v0.6 limits neither user messages nor decompression, but the
// nodes use neither.
package gossip

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// Member is a node that gossip knows.
type Member struct {
	ID     string
	ipPort string // IP address and port known to memberlist.
	Meta
}

// Meta is the metadata that a node gossips about itself. It is sent in memberlist's alive messages
// as JSON of at most 512 bytes.
type Meta struct {
	Address     string `json:"r"` // Advertised address of the cluster port.
	HTTPAddress string `json:"h,omitempty"`
	Version     string `json:"v,omitempty"`
	// ClusterID is empty until the node has learned it. It separates clusters in place of
	// memberlist's Label, because a label must be set before the first packet, and a cluster
	// generates its ID only after its first election.
	ClusterID string `json:"c,omitempty"`
	Expect    int    `json:"e,omitempty"` // Value of --cluster.bootstrap-expect.
	HasState  bool   `json:"s,omitempty"`
	Level     uint32 `json:"l,omitempty"` // Highest log format level that the node supports.
}

// encode returns m as JSON of at most limit bytes. If necessary, it drops Version, which is only
// informational, and then HTTPAddress.
func (m Meta) encode(limit int) []byte {
	for _, drop := range []func(){func() {}, func() { m.Version = "" }, func() { m.HTTPAddress = "" }} {
		drop()
		if b, err := json.Marshal(m); err == nil && len(b) <= limit {
			return b
		}
	}
	return nil
}

// Config configures a Gossip. All fields but Run are required. No callback except Find may block.
type Config struct {
	ID        string
	Door      *transport.Transport
	Calls     *transport.RPC
	Advertise *Advertised
	Peers     []string // Peers as host:port. All addresses of a name are retried indefinitely.
	SeenFile  string   // File that stores the last known peer addresses.
	// Find returns the addresses of additional peers. It is called before each join attempt.
	Find func(context.Context) ([]string, error)

	Meta    func() Meta     // Returns the local node's current metadata.
	Members func() []string // Returns the IDs in the Raft configuration.
	// Run returns the ID of the current process of a member, or "" if it is unknown.
	Run func(id string) string
	// Foreign is called when a member of another cluster is rejected. It returns advice for the
	// operator.
	Foreign func(m Member) (advice string)
	// Changed is called when a member joins, leaves or changes.
	Changed func()
	// Obstacle reports a problem that may prevent this node from joining a cluster. An empty text
	// clears the problem with that key.
	Obstacle func(key, text string)

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Gossip is the local member of the gossip cluster. It is created by Start and must be closed with
// Close. Safe for concurrent use.
type Gossip struct {
	config    Config
	metrics   *metrics
	limit     logging.Limiter
	transport *transport.MemberlistTransport
	list      atomic.Pointer[list]
	// replacing is a semaphore. It is taken while list is replaced, and permanently by Close.
	replacing chan struct{}

	// Only used by joinLoop.
	addressChosen time.Time
	runs          map[string]string // The latest result of Config.Run, by member ID.

	ctx     context.Context // Canceled by Close.
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	once    sync.Once
	stopErr error

	// Protects the fields below. memberlist's callbacks take it while holding memberlist's lock.
	mu        sync.Mutex
	reporting *list             // The instance whose events count.
	known     map[string]Member // The last known state by ID, including dead members.
	alive     map[string]bool   // The IDs of the live members.
	// The members that have moved to an address that memberlist has not confirmed.
	moved     map[string]move
	checking  map[string]bool // IDs for which resolveConflict is running.
	displaced time.Time       // When this node's ID was last seen at a different address.
}

// Start starts gossiping and joining peers in the background.
func Start(c Config) (*Gossip, error) {
	g := &Gossip{
		config: c, replacing: make(chan struct{}, 1),
		known: make(map[string]Member), moved: make(map[string]move), checking: make(map[string]bool),
	}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	g.metrics = newMetrics(c.Registerer, g)
	seen, err := ReadSeen(c.SeenFile)
	if err != nil {
		c.Logger.Warn("Failed to read the last known peer addresses", "file", c.SeenFile, "err", err)
	}
	for id, address := range seen {
		g.known[id] = Member{ID: id, Meta: Meta{Address: address}}
	}
	if c.Advertise.ipPort().IP == nil {
		c.Advertise.update(c.Advertise.resolvePeers())
	}
	g.transport = transport.NewMemberlistTransport(c.Door)
	if err := g.startList(); err != nil {
		return nil, errors.Join(err, g.transport.Shutdown())
	}
	g.wg.Go(g.joinLoop)
	g.wg.Go(g.refreshLoop)
	return g, nil
}

// Members returns the live members, including this node, sorted by ID.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	out := make([]Member, 0, len(g.alive))
	for _, id := range slices.Sorted(maps.Keys(g.alive)) {
		out = append(out, g.known[id])
	}
	return out
}

// Member returns the last known state of the member with the given ID, even if it is not alive. If
// it has not been alive since this node started, at most its ID and address are known.
func (g *Gossip) Member(id string) (m Member, alive bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.known[id], g.alive[id]
}

// Address returns a node's last known address, which may be from before a restart, or "" if the
// node was never seen or has been removed.
func (g *Gossip) Address(id string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.known[id].Address
}

// Close announces that this node is leaving, waiting at most leave for the broadcast. It then stops
// gossip and waits for its goroutines.
func (g *Gossip) Close(leave time.Duration) error {
	g.once.Do(func() {
		g.mu.Lock() // NotifyConflict starts goroutines while holding mu.
		g.cancel()
		g.mu.Unlock()
		g.replacing <- struct{}{}
		l := g.list.Load()
		if leave > 0 {
			// Leave fails if all nodes stop at once, which is not an error of this node.
			if err := l.Leave(leave); err != nil {
				g.config.Logger.Info("Gossip leave was not acknowledged; peers will detect the shutdown on their own", "err", err)
			}
		}
		g.stopErr = errors.Join(l.shutdown(), g.transport.Shutdown())
		g.wg.Wait()
	})
	return g.stopErr
}

type metrics struct{ foreign, idConflicts, joinFailures prometheus.Counter }

func newMetrics(reg prometheus.Registerer, g *Gossip) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "deucalion_gossip_members", Help: "Number of live gossip members, including this node."},
		func() float64 { return float64(len(g.Members())) })
	return &metrics{
		foreign: counter("deucalion_gossip_foreign_members_refused_total",
			"Rejected gossip messages about members of another cluster."),
		idConflicts: counter("deucalion_gossip_node_id_conflicts_total",
			"Total number of times that two live nodes were found to have the same ID."),
		joinFailures: counter("deucalion_gossip_join_failures_total", "Failed attempts to reach a gossip peer."),
	}
}
