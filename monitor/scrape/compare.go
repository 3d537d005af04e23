// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/discovery"
	"github.com/deucaliondb/deucalion/monitor/scrape/assign"
)

const (

	// compareInterval batches the changes of the peers, which often discover a target moments apart.
	compareInterval = 500 * time.Millisecond
	// recheckInterval covers the only change without a signal: the expiry of a relayed report.
	recheckInterval = 10 * time.Second
	// discoveryGrace is how much later than this node a peer may discover a target. After that, the
	// target is assigned to a node that has discovered it.
	discoveryGrace = discovery.FirstResultTime
	// removalGrace replaces discoveryGrace for a target that the peer used to have, and that most
	// nodes lack. Such a target has probably been removed, and this node will soon notice too.
	removalGrace = 2 * time.Minute
	// lackingGrace is how long this node may lack a target of the majority before it counts as
	// degraded. It exceeds the default refresh interval of HTTP and most cloud discoveries.
	lackingGrace = 90 * time.Second
)

// discoveryComparer compares the targets that the nodes have discovered and declined. Usually all
// nodes have the same targets, which equal hashes confirm. If they differ, as with files that an
// agent writes on each machine, a target must be assigned to a node that has discovered it.
type discoveryComparer struct {
	client *peerClient
	own    *atomic.Pointer[inventory]
	result atomic.Pointer[comparison] // Nil before the first comparison.

	// Only used by compare.
	peers    map[string]*peerTargets
	lacking  absences                  // The targets of the majority that this node lacks.
	siblings map[lostSibling]time.Time // Since when each has been missing.
	inputs   []nodeHashes              // Of the latest comparison.
	// settled is false if the same inputs may yield another result, after a retry or a grace period.
	settled bool
}

// nodeHashes identifies the lists of a node.
type nodeHashes struct {
	id, targets, declined, sources string
	scrapes                        bool
}

// comparison is an immutable result of comparing this node's targets with those of its peers.
type comparison struct {
	missing  assign.KeySets // By peer, the targets of this node that the peer has not discovered.
	declined assign.KeySets // By peer, the targets that it cannot scrape.
	lists    [][]uint64     // The discovered targets of each participating peer.
	lacking  int            // The number of targets that this node has lacked for lackingGrace.

	sources  map[string]nodeSources // By live peer.
	compared bool                   // False from the start until any peer's targets are known.
}

// peersWith returns the number of participating peers that have discovered a target.
func (c *comparison) peersWith(key uint64) (n int) {
	for _, keys := range c.lists {
		if hasKey(keys, key) {
			n++
		}
	}
	return n
}

// stillExists reports whether at least half of the participating nodes have discovered a target.
// here is whether this node has. A tie counts, because a gap is worse than a late stale marker.
func (c *comparison) stillExists(key uint64, here bool) bool {
	n := c.peersWith(key)
	if here {
		n++
	}
	return 2*n >= len(c.lists)+1
}

// allDecline reports whether there are peers, all of which decline the same targets as this node.
func (c *comparison) allDecline(keys []uint64) bool {
	differs := func(declined []uint64) bool { return !slices.Equal(declined, keys) }
	return len(c.declined) > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(c.declined)), differs)
}

// targetList is an immutable list of targets.
type targetList struct {
	keys []uint64 // Sorted results of targetKey.
	hash string
}

func newTargetList(keys []uint64) targetList {
	hash := xxhash.New()
	_ = binary.Write(hash, binary.LittleEndian, keys) // Writing to a hash cannot fail.
	return targetList{keys, fmt.Sprintf("%x", hash.Sum64())}
}

func hasKey(sorted []uint64, key uint64) bool {
	_, found := slices.BinarySearch(sorted, key)
	return found
}

// peerTargets is the last known state of another node's targets.
type peerTargets struct {
	discovered, declined targetList
	sources              sourceList
	missing              absences // The targets of this node that the peer lacks.
}

// absences holds the targets that a node lacks, by key.
type absences map[uint64]absence

type absence struct {
	since time.Time
	lost  bool // Whether the node used to have the target.
}

// absencesOfNewPeer returns the absences of a peer that has just appeared, until its targets are
// known. They date from this node's discovery, so that no target moves to a peer that lacks it.
func (inv *inventory) absencesOfNewPeer() absences {
	all := absences{}
	for _, t := range inv.targets {
		all[t.key] = absence{since: t.discovered}
	}
	return all
}

// latest returns the result of the latest comparison.
func (c *discoveryComparer) latest() *comparison { return cmp.Or(c.result.Load(), &comparison{}) }

// runComparisons compares the targets of the nodes whenever they change, until s.ctx is done.
func (s *Scraper) runComparisons() {
	for s.ctx.Err() == nil {
		changed := s.cluster.Roster.MembersChanged()
		next := recheckInterval
		if s.comparer.isOutdated() {
			changed, next = nil, compareInterval
		}
		select {
		case <-s.ctx.Done():
		case <-changed:
		case <-s.newInventory:
		case <-timeutil.Next(next):
			if s.comparer.isOutdated() && s.comparer.compare(s.ctx, time.Now()) {
				s.wakeUp()
			}
		}
	}
}

// isOutdated forgets removed nodes, and reports whether a comparison may have a new result. It does
// not look at any target.
func (c *discoveryComparer) isOutdated() bool {
	if len(c.peers) > len(c.latest().lists) {
		c.forgetRemovedNodes()
	}
	return !c.settled || !slices.Equal(c.inputs, c.hashes(c.own.Load(), c.client.Roster.Members()))
}

func (c *discoveryComparer) hashes(own *inventory, members []cluster.Member) []nodeHashes {
	all := []nodeHashes{{targets: own.hash, sources: own.withheld.sources.hash}}
	for _, m := range members {
		if m.ID == c.client.Roster.ID() {
			continue
		}
		targets, _ := protocol.TargetsHashAttr.Get(m).LastKnown()
		state, _ := protocol.ScrapeStateAttr.Get(m).LastKnown()
		all = append(all, nodeHashes{m.ID, targets, state.DeclinedHash, state.SourcesHash, protocol.ScrapingAttr.Get(m).Reported()})
	}
	return all
}

// compare fetches the lists whose hashes have changed, and reports whether the result has changed.
// It remembers the targets of nodes that are down, because their machines still have
// the same machine-local targets. See assign.Assignment.LocalOwner.
func (c *discoveryComparer) compare(ctx context.Context, now time.Time) bool {
	own, before, members := c.own.Load(), c.latest(), c.client.Roster.Members()
	c.inputs, c.settled = c.hashes(own, members), true
	next := &comparison{missing: assign.KeySets{}, declined: assign.KeySets{}, sources: map[string]nodeSources{}}
	var others []uint64 // The targets of the participating peers that differ from this node.
	for _, m := range members {
		if hash, _ := protocol.TargetsHashAttr.Get(m).LastKnown(); m.ID == c.client.Roster.ID() || hash == "" {
			continue
		}
		o := cmp.Or(c.peers[m.ID], &peerTargets{})
		c.peers[m.ID] = o
		had := o.discovered.keys
		// After a failure the last known lists stay in effect, so a slow peer keeps its targets.
		c.client.reportFailure(ctx, "Cannot fetch the discovered targets of another node, will retry", m, c.updatePeer(ctx, m, o, own))
		if _, wasLive := before.declined[m.ID]; !wasLive {
			o.missing = own.absencesOfNewPeer()
		}
		o.missing = o.missing.update(own.keys, had, o.discovered.keys, now)
		next.declined[m.ID] = o.declined.keys
		if o.sources.hash != "" {
			next.sources[m.ID] = nodeSources{o.sources.byID, o.discovered.keys}
		}
		if protocol.ScrapingAttr.Get(m).Reported() && o.discovered.hash != "" {
			next.lists = append(next.lists, o.discovered.keys)
			if o.discovered.hash != own.hash {
				others = append(others, o.discovered.keys...)
			}
		}
	}
	next.compared = before.compared || len(next.sources) > 0
	for id, o := range c.peers {
		for key, a := range o.missing {
			grace := discoveryGrace
			if a.lost && !next.stillExists(key, true) {
				grace = removalGrace
			}
			// A target must not move back to a peer that still lacks it.
			if before.missing.Has(id, key) || now.Sub(a.since) >= grace {
				next.missing[id] = append(next.missing[id], key)
			}
		}
		slices.Sort(next.missing[id])
		c.settled = c.settled && len(next.missing[id]) == len(o.missing)
	}
	c.addLostSiblings(next, before, own, now)
	ofMajority := slices.DeleteFunc(others, func(key uint64) bool { return 2*next.peersWith(key) <= len(next.lists)+1 })
	c.lacking = c.lacking.update(ofMajority, nil, own.keys, now)
	for _, a := range c.lacking {
		if now.Sub(a.since) >= lackingGrace {
			next.lacking++
		}
	}
	c.settled = c.settled && next.lacking == len(c.lacking)
	if reflect.DeepEqual(next, before) {
		return false
	}
	c.result.Store(next)
	if !maps.EqualFunc(next.missing, before.missing, slices.Equal) {
		c.client.logger.Info("Nodes have discovered different targets; each target is assigned to a node that has discovered it",
			"lacking_nodes", slices.Sorted(maps.Keys(next.missing)))
	}
	return true
}

// forgetRemovedNodes drops the targets of the nodes that are no longer members of the cluster.
func (c *discoveryComparer) forgetRemovedNodes() {
	members, _ := c.client.Roster.Machines()
	before := len(c.peers)
	maps.DeleteFunc(c.peers, func(id string, _ *peerTargets) bool {
		_, isMember := members[id]
		return len(members) > 0 && !isMember
	})
	c.settled = c.settled && len(c.peers) == before
}

// updatePeer fetches those lists of a peer that differ both from the known ones and from this node's.
func (c *discoveryComparer) updatePeer(ctx context.Context, m cluster.Member, o *peerTargets, own *inventory) error {
	update := func(list *targetList, path, hash string, own targetList) error {
		if hash == own.hash {
			*list = own
		} else if hash != list.hash {
			c.settled = false
			keys, err := c.client.fetchKeys(ctx, m, path)
			if err != nil {
				return err
			}
			*list = newTargetList(keys) // The list may be newer than the attribute.
		}
		return nil
	}
	hash, _ := protocol.TargetsHashAttr.Get(m).LastKnown()
	state, _ := protocol.ScrapeStateAttr.Get(m).LastKnown()
	if err := update(&o.discovered, protocol.ScrapeTargetsPath, hash, own.targetList); err != nil {
		return err
	}
	if err := update(&o.declined, protocol.ScrapeDeclinedPath, state.DeclinedHash, targetList{}); err != nil {
		return err
	}
	hash = cmp.Or(state.SourcesHash, hash) // A node reports no hash before its first assignment.
	if hash == own.withheld.sources.hash {
		o.sources = own.withheld.sources
	} else if hash != o.sources.hash {
		c.settled = false
		pairs, err := c.client.fetchKeys(ctx, m, protocol.ScrapeSourcesPath)
		if err != nil {
			return err
		}
		o.sources = sourceList{newSourceList(pairs).byID, targetList{hash: hash}}
	}
	return nil
}

// update returns the absences of a node whose targets have changed from had to has.
func (known absences) update(wanted, had, has []uint64, now time.Time) absences {
	if slices.Equal(wanted, has) { // The usual case needs no searches.
		return nil
	}
	out := absences{}
	for _, key := range wanted {
		if !hasKey(has, key) {
			out[key] = cmp.Or(known[key], absence{since: now, lost: hasKey(had, key)})
		}
	}
	return out
}
