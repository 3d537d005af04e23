// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/gossip"
	"github.com/deucaliondb/deucalion/cluster/identity"
	"github.com/deucaliondb/deucalion/cluster/internal/clone"
	"github.com/deucaliondb/deucalion/cluster/raftnet"
	"github.com/deucaliondb/deucalion/cluster/wire"
)

// identifyTimeout limits each round of questions. It is short because an abandoned address delays the
// start by that much, and cloneGuard finds an original that answers later.
const identifyTimeout = 2 * time.Second

// checkClone returns an error if the data directory is a copy of a live node's. It runs before the
// node opens its port, so that a clone takes no part in gossip or Raft. See package clone.
func (n *Node) checkClone() error {
	dir := n.cfg.Dir
	if err := clone.Check(dir); err != nil {
		return err
	}
	last, recorded := clone.Load(dir)
	here := clone.Place{Address: n.expectedAddress(), Inode: clone.Inode(dir), Peers: n.cfg.Peers}
	if !recorded {
		last = clone.Record{Place: clone.Place{Address: n.addressInSnapshot(), Inode: here.Inode, Peers: here.Peers}}
	}
	n.clones = &cloneGuard{
		id: n.id, dir: dir, instance: identity.Random(8), started: n.started, here: here, origin: last.Origin,
		identity: n.identity, network: n.network, raft: n.raft, freshness: n.freshness, life: n.life, logger: n.logger,
		asked: make(chan struct{}, 1),
	}
	if n.identity.clusterID() == "" {
		return nil
	}
	members, _ := gossip.ReadSeen(filepath.Join(n.raftDir(), gossip.SeenFile)) // Gossip logs the error.
	origin := clone.Origin{Place: last.Place, Left: n.started, Members: members}
	if here.Address != last.Address || here.Inode != last.Inode {
		n.clones.origin, n.clones.justMoved = &origin, true
	}
	calls, release, err := openDialer(n.cfg, wire.Identity{Node: n.id, Cluster: n.identity.clusterID})
	if err != nil {
		return err
	}
	defer release()
	evidence := n.findOriginal(calls, origin, here)
	if evidence == "" {
		return nil
	}
	last.Peers = here.Peers // An operator who deletes the marker confirms the new peers.
	return errors.Join(clone.Mark(dir, evidence), last.Save(dir))
}

// findOriginal returns the evidence that this node is a clone, or "" if there is none.
func (n *Node) findOriginal(calls *wire.RPC, origin clone.Origin, here clone.Place) string {
	question := clone.Question{ID: n.id}
	if here.Inode == origin.Inode {
		question.Inode = here.Inode
	}
	// A node that is still at its address is the original, unless another process answers there.
	addresses := []string{origin.Address}
	hasMoved := here.Address != origin.Address
	if hasMoved {
		addresses = slices.AppendSeq(addresses, maps.Values(origin.Members))
		addresses = append(addresses, withPorts(here.Peers)...)
	}
	answers := identifyAll(n.life.ctx, calls, question, addresses)
	var referrals []string // The original may have moved since the copy was made.
	for _, a := range answers {
		if hasMoved && !slices.Contains(addresses, a.KnownAt) {
			referrals = append(referrals, a.KnownAt)
		}
	}
	maps.Copy(answers, identifyAll(n.life.ctx, calls, question, referrals))
	for address, a := range answers {
		if a.Holds(n.id) {
			return originalAt(n.id, address)
		}
	}

	hasOtherPeers := hasMoved && n.cfg.Siblings == nil && !slices.Equal(origin.Peers, here.Peers) && origin.HasOtherPeers(here.Peers)
	reachesCluster := slices.ContainsFunc(withPorts(here.Peers), func(peer string) bool { return answers[peer].ID != "" && !answers[peer].Empty })
	for id, address := range origin.Members {
		if hasOtherPeers && !reachesCluster && answers[address].Holds(id) {
			return fmt.Sprintf("node %s has a new address and new peers, while node %s of its cluster was running at %s", n.id, id, address)
		}
	}
	return ""
}

func originalAt(id, address string) string {
	return fmt.Sprintf("the original node %s was running at %s", id, address)
}

// identifyAll returns the answers by address. Nodes of other clusters do not answer.
func identifyAll(ctx context.Context, calls *wire.RPC, q clone.Question, addresses []string) map[string]clone.Answer {
	ctx, cancel := context.WithTimeout(ctx, identifyTimeout)
	defer cancel()
	answers := map[string]clone.Answer{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, address := range slices.Compact(slices.Sorted(slices.Values(addresses))) {
		if _, _, err := net.SplitHostPort(address); err != nil {
			continue
		}
		wg.Go(func() {
			a, err := wire.CallJSONAt[clone.Answer](ctx, calls, "", address, gossip.CallIdentity, q)
			mu.Lock()
			defer mu.Unlock()
			if err == nil {
				answers[address] = a
			}
		})
	}
	wg.Wait()
	return answers
}

// withPorts adds the default port to the peers that have none.
func withPorts(peers []string) (addresses []string) {
	for _, peer := range peers {
		if _, _, err := net.SplitHostPort(peer); err != nil {
			peer = net.JoinHostPort(strings.Trim(peer, "[]"), "9190")
		}
		addresses = append(addresses, peer)
	}
	return addresses
}

// expectedAddress returns the address that this node will advertise. Node.listen reports any errors.
func (n *Node) expectedAddress() string {
	listen, err := net.ResolveTCPAddr("tcp", n.cfg.ListenAddress)
	if err != nil {
		return ""
	}
	if listen.IP == nil {
		listen.IP = net.IPv6unspecified
	}
	advertised, err := gossip.Advertise(n.cfg.AdvertiseAddress, listen, n.cfg.Peers)
	if err != nil {
		return ""
	}
	return advertised.Current()
}

// addressInSnapshot stands in for the record, which the directories of 0.5.0 and earlier lack.
func (n *Node) addressInSnapshot() (address string) {
	configuration, _ := n.snapshots.Configuration()
	for _, s := range configuration.Servers {
		if string(s.ID) == n.id {
			_, address = raftnet.SplitTarget(s.Address)
		}
	}
	return address
}
