// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/logging"
)

// NetworkConfig is what a node needs to open its cluster port. The first group of fields comes from
// cluster.Config.
type NetworkConfig struct {
	ListenAddress, AdvertiseAddress string
	Seeds                           []string // The configured peers.
	Dialer                          DialerConfig

	ID       string
	Identity *Identity
	Raft     *Raft
	State    kv.Reader
	Clock    *peers.Clock
	Life     *Lifecycle

	Logger     *slog.Logger
	Registerer prometheus.Registerer // May be nil.
}

// Listen opens the cluster port and creates the RPC client and the member table. No RPC is served
// before Calls().Serve.
func Listen(c NetworkConfig) (*Network, error) {
	credentials, err := c.Dialer.Credentials(c.ID)
	if err != nil {
		return nil, err
	}
	nw := &Network{id: c.ID, raft: c.Raft, state: c.State, logger: c.Logger, died: make(chan struct{}, 1)}
	log := &connectionLog{
		network:  nw,
		rejected: Counter(c.Registerer, "deucalion_cluster_connections_refused_total", "Connections to the cluster port that were rejected."),
		dead: Counter(c.Registerer, "deucalion_cluster_connections_timed_out_total",
			"Connections between nodes that were closed because the peer's host did not acknowledge their packets."),
	}
	nw.listener, err = transport.Open(transport.Config{
		Address: c.ListenAddress, ID: c.ID, Network: c.Dialer.Network, Credentials: credentials,
		Refused: log.connectionRefused, Dead: log.connectionDied, ElectionTimeout: c.Dialer.ElectionTimeout,
	})
	if err != nil {
		return nil, fmt.Errorf("--cluster.listen-address: %w", err)
	}
	nw.advertised, err = gossip.Advertise(c.AdvertiseAddress, nw.listener.Addr().(*net.TCPAddr), c.Seeds)
	if err != nil {
		_ = nw.listener.Close()
		return nil, err
	}
	self := transport.Identity{Node: c.ID, Cluster: c.Identity.ClusterID, Address: nw.Address}
	nw.calls = transport.NewRPC(nw.listener, self, wireErrors())
	nw.peers = peers.NewTable(nw.calls, c.Clock)
	nw.peers.SetAttributeObserver(&decodeFailureLog{
		logger: c.Logger,
		failures: CounterVec(c.Registerer, "deucalion_cluster_attribute_decode_failures_total",
			"Reads of a node attribute or status field that failed because the value could not be decoded.", "attribute"),
	})
	if c.Registerer != nil {
		c.Registerer.MustRegister(credentials.Collector())
	}
	invalid := Gauge(c.Registerer, "deucalion_cluster_credentials_invalid",
		"1 while the cluster key file or certificate files are invalid. The last valid credentials stay in use.")
	c.Life.Go(func(ctx context.Context) { credentials.Watch(ctx, c.Logger, invalid) })
	return nw, nil
}

// StartGossip adds this node's connections and members to c, and starts gossip.
func (nw *Network) StartGossip(c gossip.Config) error {
	c.ID, c.Door, c.Calls, c.Advertise = nw.id, nw.listener, nw.calls, nw.advertised
	c.Members, c.Changed, c.Logger = nw.raft.OtherMembers, nw.peers.NotifyChanged, nw.peerLogger()
	c.Run = func(id string) string { r, _, _ := nw.peers.Live(id); return r.Process.Run }
	g, err := gossip.Start(c)
	nw.gossip.Store(g)
	return err
}

// Close stops gossip, if it has started, and closes the port. Gossip spends at most leaveTimeout
// announcing that this node is leaving.
func (nw *Network) Close(leaveTimeout time.Duration) (err error) {
	g := nw.gossip.Load()
	if g != nil {
		err = g.Close(leaveTimeout)
	}
	nw.calls.Close()
	return errors.Join(err, nw.listener.Close())
}

// connectionLog counts and logs the connections that have failed.
type connectionLog struct {
	network        *Network
	rejected, dead prometheus.Counter
	limiter        logging.Limiter
}

func (l *connectionLog) connectionRefused(from net.Addr, err error) {
	l.rejected.Inc()
	logger := l.network.logger
	if isAborted(err) && l.network.restartInProgress() {
		logger.Debug("A connection to the cluster port ended early during a restart", "from", from, "err", err)
		return
	}
	// Port checks close without a handshake, and must not crowd out certificate errors.
	if l.limiter.Allow(fmt.Sprint("rejected, closed early: ", errors.Is(err, io.EOF))) {
		logger.Warn("Rejected a connection to the cluster port", "from", from, "err", err)
	}
}

func (l *connectionLog) connectionDied(peer net.Addr) {
	l.dead.Inc()
	select {
	case l.network.died <- struct{}{}:
	default:
	}
	logger := l.network.logger
	if l.network.restartInProgress() {
		logger.Debug("Closed a dead connection during a restart", "peer", peer)
	} else if l.limiter.Allow("dead " + gossip.Host(peer.String())) {
		logger.Warn("Closed a connection because the peer's host does not acknowledge its packets; "+
			"if the host is up and this repeats, check firewalls and the MTU", "peer", peer)
	}
}
