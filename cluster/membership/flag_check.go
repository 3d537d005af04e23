// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftlog"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/rejoin"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// This file checks that the flags of a node fit the cluster in its data directory.

// Preflight holds what the checks need that run before the node opens its port.
type Preflight struct {
	ID      string
	Started time.Time

	// These fields come from cluster.Config.
	Dir, RaftDir                    string
	ListenAddress, AdvertiseAddress string
	Peers                           []string
	BootstrapExpect                 int
	Keyless                         bool // Whether cluster.Config.Credentials is nil.
	Orchestrated                    bool // Whether cluster.Config.Siblings is set.
	Dialer                          raftnode.DialerConfig

	Settings  entry.Settings // Those of the newest snapshot.
	Identity  *raftnode.Identity
	Life      *raftnode.Lifecycle
	Log       *raftlog.Stores // Nil during CheckReleases.
	Snapshots *snapshotstore.Store
	Recovery  *rejoin.State
}

// CheckTrialID replaces the usual error for a changed node ID, whose advice to keep the old ID would
// turn the trial runs on three machines into three clusters.
func CheckTrialID(dir, nodeID string, bootstrapExpect int) error {
	stored, _ := gossip.ReadID(dir) // gossip.NodeID reports the error.
	idDiffers := stored != "" && nodeID != "" && stored != nodeID
	if !idDiffers || bootstrapExpect == 1 || !alwaysAlone(dir) {
		return nil
	}
	return fmt.Errorf("data directory %s holds a single-node cluster from an earlier start as node %s, but the flags are for node %s of a new cluster; "+
		"move the contents of the directory aside, and start the node again; "+
		"only to grow that single node into the cluster with its data, set --node.id=%[2]s instead, and start all other nodes empty",
		dir, stored, nodeID)
}

// alwaysAlone reports whether the data directory holds a cluster that has never had another member.
func alwaysAlone(dir string) bool {
	raftDir := filepath.Join(dir, "raft")
	clusterID := gossip.ClusterID(raftDir)
	isRecovered := strings.Contains(clusterID, "-") // See gossip.RecoveredID.
	seen, err := gossip.ReadSeen(filepath.Join(raftDir, gossip.SeenFile))
	return clusterID != "" && !isRecovered && err == nil && len(seen) == 0
}

// CheckFlags returns an error if the flags would cut this node off from its cluster, or split one.
func (p *Preflight) CheckFlags() error {
	if p.Keyless {
		return p.checkNotMember()
	}
	expectsOthers := p.BootstrapExpect > 1 && len(p.Peers) > 0
	if expectsOthers && alwaysAlone(p.Dir) {
		return p.checkPeersHaveNoCluster()
	}
	return nil
}

// checkNotMember returns an error if a node without a key belongs to a cluster, because it could
// not reach the other members. It has probably lost all of its flags, including those for TLS,
// passwords and the retention.
func (p *Preflight) checkNotMember() error {
	servers, err := p.latestServers()
	if err != nil {
		return err
	}
	var others []string
	for _, s := range servers {
		if string(s.ID) != p.ID {
			others = append(others, string(s.ID))
		}
	}
	if len(others) == 0 {
		return nil
	}
	return fmt.Errorf("node %s belongs to a cluster with %s, but was started without its cluster flags, such as --cluster.key-file and --cluster.peer; "+
		"restore its flags; with systemd, they are in /etc/deucalion/deucalion.args, or in DEUCALION_FLAGS in /etc/default/deucalion, "+
		`which systemd drops after a byte order mark, "export" or a second assignment; `+
		`if the cluster has never had a key, give all nodes one from "deucalion keygen", or add --cluster.insecure`, p.ID, strings.Join(others, ", "))
}

// latestServers returns the members in the configuration that Raft will start with.
func (p *Preflight) latestServers() ([]raft.Server, error) {
	last, err := p.Log.Log.LastIndex()
	if err != nil {
		return nil, err
	}
	inSnapshot, _ := p.Snapshots.Configuration()
	snapshotIndex, _ := p.Snapshots.Newest()
	if len(inSnapshot.Servers) == 1 && alwaysAlone(p.Dir) {
		return inSnapshot.Servers, nil // This spares a single node from reading its log twice.
	}
	for i := last; i > snapshotIndex; i-- {
		var e raft.Log
		err := p.Log.Read(i, &e)
		if errors.Is(err, raft.ErrLogNotFound) {
			break
		}
		if err != nil {
			return nil, err
		}
		if e.Type == raft.LogConfiguration {
			return raft.DecodeConfiguration(e.Data).Servers, nil
		}
	}
	return inSnapshot.Servers, nil
}

// checkPeersHaveNoCluster returns an error if a peer of a single-node cluster belongs to another one.
// Growing a single node takes the same flags as a new cluster, so only the peers tell the two apart.
// A node that already runs is never stopped. It reports health.OtherCluster instead.
func (p *Preflight) checkPeersHaveNoCluster() error {
	servers, err := p.latestServers()
	if err != nil || len(servers) != 1 {
		return err
	}
	calls, release, err := raftnode.OpenDialer(p.Dialer, transport.Identity{Node: p.ID, Cluster: p.Identity.ClusterID})
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(p.Life.Context(), identifyTimeout)
	defer cancel()
	addresses := withPorts(p.Peers)
	_, errs := peers.AskAll(addresses, func(address string) (protocol.CloneAnswer, error) {
		return protocol.IdentityCall.DoAt(ctx, calls, address, protocol.CloneQuestion{ID: p.ID})
	})
	i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, transport.ErrWrongNode) })
	if i < 0 {
		return nil
	}
	return fmt.Errorf("data directory %s holds a single-node cluster from an earlier start, but the peer %s belongs to another cluster, and clusters cannot merge; "+
		"to join that cluster, move the contents of this directory aside, and start the node again; "+
		"to keep this node's data instead, stop the other nodes and move theirs aside", p.Dir, addresses[i])
}
