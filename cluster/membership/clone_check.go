// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package membership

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
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// These timeouts limit each round of questions. They are short because an abandoned address delays the
// start by that much, and cloneGuard finds another copy that answers later. A node that has not moved
// is rarely a copy, and the quorum may be waiting for it.
const (
	identifyTimeout        = 2 * time.Second
	unmovedIdentifyTimeout = 500 * time.Millisecond
)

// Placement is where this node runs, and where it has run before.
type Placement struct {
	here    Place
	origin  *Origin                  // Nil if the node has never moved.
	atStart *protocol.CloneCandidate // Nil if the node started without a cluster, so that it is no copy.
}

// CheckClone returns an error if another copy of the data directory runs as this node, or has done so
// since the two parted. It runs before the node opens its port, so that a clone takes no part in gossip
// or Raft. See clone.go.
func (p *Preflight) CheckClone() (Placement, error) {
	dir := p.Dir
	if err := CheckClone(dir); err != nil {
		return Placement{}, err
	}
	last, recorded := loadOrigin(dir)
	here := Place{Address: p.expectedAddress(), Peers: p.Peers}
	if !recorded {
		last = CloneRecord{Place: Place{Address: p.addressInSnapshot(), Peers: here.Peers}}
	}
	found := Placement{here: here, origin: last.Origin}
	if p.Identity.ClusterID() == "" {
		return found, nil
	}
	members, _ := gossip.ReadSeen(filepath.Join(p.RaftDir, gossip.SeenFile)) // Gossip logs the error.
	origin := Origin{Place: last.Place, Left: p.Started, Members: members}
	logIndex, err := p.Log.Log.LastIndex()
	if err != nil {
		return Placement{}, err
	}
	snapshotIndex, _ := p.Snapshots.Newest()
	self := protocol.CloneCandidate{Index: max(logIndex, snapshotIndex), Moved: here.Address != last.Address}
	found.atStart = &self
	if self.Moved {
		found.origin = &origin
	}
	calls, release, err := raftnode.OpenDialer(p.Dialer, transport.Identity{Node: p.ID, Cluster: p.Identity.ClusterID})
	if err != nil {
		return Placement{}, err
	}
	defer release()
	answers := p.askAboutSelf(calls, self, origin, here)
	evidence := p.findOtherCopy(answers, self, origin, here)
	if evidence == "" && !last.Refused {
		evidence = p.findLaterRun(answers, self, here)
	}
	if evidence == "" {
		return found, nil
	}
	last.Peers = here.Peers // An operator who deletes the marker confirms the new peers.
	saveErr := last.Save(dir)
	return Placement{}, errors.Join(markClone(dir, evidence), saveErr)
}

// askAboutSelf asks the earlier address of this node, and the members of its cluster.
func (p *Preflight) askAboutSelf(calls *transport.RPC, self protocol.CloneCandidate, origin Origin, here Place) map[string]protocol.CloneAnswer {
	addresses, timeout := slices.AppendSeq([]string{origin.Address}, maps.Values(origin.Members)), unmovedIdentifyTimeout
	if self.Moved {
		addresses, timeout = append(addresses, withPorts(here.Peers)...), identifyTimeout
	}
	return identifyCopies(p.Life.Context(), calls, protocol.CloneQuestion{ID: p.ID, Candidate: &self}, addresses, timeout)
}

// findOtherCopy returns the evidence that this node is a clone of a live one, or "" if there is none.
func (p *Preflight) findOtherCopy(answers map[string]protocol.CloneAnswer, self protocol.CloneCandidate, origin Origin, here Place) string {
	for address, a := range answers {
		if holds(a, p.ID) {
			return otherCopyAt(p.ID, address)
		}
	}

	hasOtherPeers := self.Moved && !p.Orchestrated && !slices.Equal(origin.Peers, here.Peers) && origin.HasOtherPeers(here.Peers)
	reachesCluster := slices.ContainsFunc(withPorts(here.Peers), func(peer string) bool { return answers[peer].ID != "" && !answers[peer].Empty })
	for id, address := range origin.Members {
		if hasOtherPeers && !reachesCluster && holds(answers[address], id) {
			return fmt.Sprintf("node %s has a new address and new peers, while node %s of its cluster was running at %s", p.ID, id, address)
		}
	}
	return ""
}

// findLaterRun returns the evidence that another copy, which may be down now, has gone on elsewhere
// from where this directory ends. A node that has moved takes its whole log along.
func (p *Preflight) findLaterRun(answers map[string]protocol.CloneAnswer, self protocol.CloneCandidate, here Place) string {
	// A recovering node knows that it lacks entries. An orchestrator runs only one copy of a node, but
	// gives a restored volume a new address.
	if p.Recovery.Active() || p.Orchestrated {
		return ""
	}
	for _, a := range answers {
		if a.KnownAt != here.Address && a.KnownIndex > self.Index {
			return fmt.Sprintf("its log ends at index %d, but another copy of node %s has reached index %d at %s", self.Index, p.ID, a.KnownIndex, a.KnownAt)
		}
	}
	return ""
}

func otherCopyAt(id, address string) string {
	return fmt.Sprintf("another copy of node %s was running at %s", id, address)
}

// identifyCopies is like identifyAll, but also asks the addresses at which the responders know the
// node in the question.
func identifyCopies(ctx context.Context, calls *transport.RPC, q protocol.CloneQuestion, addresses []string, timeout time.Duration) map[string]protocol.CloneAnswer {
	answers := identifyAll(ctx, calls, q, addresses, timeout)
	var referrals []string
	for _, a := range answers {
		if !slices.Contains(addresses, a.KnownAt) {
			referrals = append(referrals, a.KnownAt)
		}
	}
	maps.Copy(answers, identifyAll(ctx, calls, q, referrals, timeout))
	return answers
}

// identifyAll returns the answers by address. Nodes of other clusters do not answer.
func identifyAll(ctx context.Context, calls *transport.RPC, q protocol.CloneQuestion, addresses []string, timeout time.Duration) map[string]protocol.CloneAnswer {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	answers := map[string]protocol.CloneAnswer{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, address := range slices.Compact(slices.Sorted(slices.Values(addresses))) {
		if _, _, err := net.SplitHostPort(address); err != nil {
			continue
		}
		wg.Go(func() {
			a, err := protocol.IdentityCall.DoAt(ctx, calls, address, q)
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

// expectedAddress returns the address that this node will advertise. Opening the port reports any errors.
func (p *Preflight) expectedAddress() string {
	listen, err := net.ResolveTCPAddr("tcp", p.ListenAddress)
	if err != nil {
		return ""
	}
	if listen.IP == nil {
		listen.IP = net.IPv6unspecified
	}
	advertised, err := gossip.Advertise(p.AdvertiseAddress, listen, p.Peers)
	if err != nil {
		return ""
	}
	return advertised.Current()
}

// addressInSnapshot stands in for the record, which the directories of 0.5.0 and earlier lack.
func (p *Preflight) addressInSnapshot() (address string) {
	configuration, _ := p.Snapshots.Configuration()
	for _, s := range configuration.Servers {
		if string(s.ID) == p.ID {
			_, address = raftnode.SplitTarget(s.Address)
		}
	}
	return address
}
