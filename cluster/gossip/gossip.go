// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package gossip finds the other nodes, and says who is alive and under which address. It decides nothing: who belongs to the
// cluster is in the Raft configuration.
//
// memberlist does the work, over the door of package wire. Nodes that have no cluster yet form one by what they tell here
// (Meta).
package gossip

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/internal/util/liblog"
)

// exchangeTimeout bounds an exchange of memberlist's tables.
const exchangeTimeout = 3 * time.Second

// Member is a live node.
type Member struct {
	ID      string
	dialled string // IP address and port, as memberlist has it
	Meta
}

// Meta is what a node tells of itself. It travels with memberlist's alive messages, as JSON of at most 512 bytes.
type Meta struct {
	Address     string `json:"r"` // of the door
	HTTPAddress string `json:"h,omitempty"`
	Version     string `json:"v,omitempty"`
	// ClusterID is "" until the node has learned it. Clusters are kept apart by it here and not by memberlist's
	// Label: a label is needed before the first packet, and a cluster draws its id after its first election.
	ClusterID string `json:"c,omitempty"`
	Expect    int    `json:"e,omitempty"` // nodes that form a new cluster
	HasState  bool   `json:"s,omitempty"`
	Level     uint32 `json:"l,omitempty"` // newest level of the log format that the node knows
}

// encode fits m into limit bytes; the version is for show and goes first.
func (m Meta) encode(limit int) []byte {
	for _, drop := range []func(){func() {}, func() { m.Version = "" }, func() { m.HTTPAddress = "" }} {
		drop()
		if b, err := json.Marshal(m); err == nil && len(b) <= limit {
			return b
		}
	}
	return nil
}

// Config of a Gossip. All fields are required. Functions must not block, but for Find.
type Config struct {
	ID        string
	Door      *wire.Door
	Calls     *wire.Calls
	Advertise *Advertised
	Peers     []string // host:port; all addresses of a name are tried, again and again, for ever
	SeenFile  string   // keeps where the other nodes were
	// Find returns addresses of further peers. It is asked before each attempt to join.
	Find func(context.Context) ([]string, error)

	Meta    func() Meta     // this node's, now
	Members func() []string // ids of the Raft configuration
	// Foreign is told of a member of another cluster, which is refused, and says what to do about it.
	Foreign func(m Member) (advice string)
	// Changed is told when a member has come, gone or changed.
	Changed func()
	// Obstacle is told what may keep this node out of a cluster; what names it, and "" as text takes it back.
	Obstacle func(what, text string)

	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Gossip is a node's part in it. Goroutine-safe. Made by Start, ended by Close, which waits for its goroutines.
type Gossip struct {
	c       Config
	metrics *metrics
	limit   liblog.Limiter
	list    *memberlist.Memberlist
	own     string // as Member.dialled

	stop    chan struct{}
	wg      sync.WaitGroup
	once    sync.Once
	stopErr error

	mu        sync.Mutex           // protects the following; memberlist holds its own lock when it calls us
	alive     map[string]Member    // by id
	seen      map[string]string    // by id: address where it was last, also of those that are gone
	adopted   map[string]time.Time // since when alive has members that memberlist believes elsewhere
	checking  map[string]bool      // ids that two addresses have, see conflict
	displaced time.Time            // when another node last held this node's id for one at another address
	sent      string               // meta that memberlist has
}

// Start begins to look for the others.
func Start(c Config) (*Gossip, error) {
	g := &Gossip{
		c: c, stop: make(chan struct{}), alive: make(map[string]Member), adopted: make(map[string]time.Time),
		checking: make(map[string]bool),
	}
	g.metrics = newMetrics(c.Registerer, g)
	var err error
	if g.seen, err = ReadSeen(c.SeenFile); err != nil {
		c.Logger.Warn("Cannot read where the other nodes were", "file", c.SeenFile, "err", err)
	}
	host, port, err := c.Advertise.dialled()
	if err != nil {
		return nil, err
	}
	g.own = net.JoinHostPort(host, strconv.Itoa(port))
	conf := memberlist.DefaultLANConfig()
	conf.Name, conf.AdvertiseAddr, conf.AdvertisePort = c.ID, host, port
	conf.TCPTimeout = exchangeTimeout
	conf.PushPullInterval = 10 * time.Second
	// A node that died takes its name back under its new address as soon as the others have noticed its death;
	// the default, never, would keep a rescheduled container out.
	conf.DeadNodeReclaimTime = time.Second
	d := (*delegate)(g)
	conf.Delegate, conf.Events, conf.Alive, conf.Conflict = d, d, d, d
	conf.Logger = liblog.Memberlist(c.Logger)
	transport := wire.NewMembers(c.Door)
	conf.Transport = transport
	if g.list, err = memberlist.Create(conf); err != nil {
		return nil, errors.Join(fmt.Errorf("gossip: %w", err), transport.Shutdown())
	}
	g.wg.Go(g.join)
	g.wg.Go(g.keepMeta)
	return g, nil
}

// Members returns the live ones, this node included, by id.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	out := make([]Member, 0, len(g.alive))
	for _, id := range slices.Sorted(maps.Keys(g.alive)) {
		out = append(out, g.alive[id])
	}
	return out
}

// Member returns the live member id.
func (g *Gossip) Member(id string) (Member, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	m, ok := g.alive[id]
	return m, ok
}

// Address is where a node is, or was when it was last seen, perhaps by an earlier process; "" if never.
func (g *Gossip) Address(id string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.seen[id]
}

// Close tells the others that this node leaves, for at most leave, and ends gossip.
func (g *Gossip) Close(leave time.Duration) error {
	g.once.Do(func() {
		g.mu.Lock() // NotifyConflict starts goroutines under it
		close(g.stop)
		g.mu.Unlock()
		if leave > 0 {
			// When all nodes stop at once nobody is there to hear it, which is no failure of this one.
			if err := g.list.Leave(leave); err != nil {
				g.c.Logger.Info("Left without an answer; the others will notice by themselves", "err", err)
			}
		}
		g.stopErr = g.list.Shutdown()
		g.wg.Wait()
	})
	return g.stopErr
}

// pause returns false when gossip ends meanwhile.
func (g *Gossip) pause(d time.Duration) bool {
	select {
	case <-g.stop:
		return false
	case <-time.After(d):
		return true
	}
}

type metrics struct{ foreign, idConflicts, joinFailures prometheus.Counter }

func newMetrics(reg prometheus.Registerer, g *Gossip) *metrics {
	f := promauto.With(reg)
	counter := func(name, help string) prometheus.Counter {
		return f.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
	}
	f.NewGaugeFunc(prometheus.GaugeOpts{Name: "deucalion_gossip_members", Help: "Live members that gossip knows, this node included."},
		func() float64 { return float64(len(g.Members())) })
	return &metrics{
		foreign:      counter("deucalion_gossip_foreign_members_refused_total", "Gossip messages about members of another cluster."),
		idConflicts:  counter("deucalion_gossip_node_id_conflicts_total", "Times two live nodes were found to use one node id."),
		joinFailures: counter("deucalion_gossip_join_failures_total", "Attempts to reach a gossip peer that failed."),
	}
}
