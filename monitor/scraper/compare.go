// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// targetsAttribute is a hash of the keys of the targets that a node has discovered.
var targetsAttribute = attribute.NewKey[string]("targets")

const (
	// targetsPath is the peer endpoint that serves the keys of a node's discovered targets.
	targetsPath = "/scrape/targets"

	compareInterval = 500 * time.Millisecond
	// discoveryGrace is how much later than this node a peer may discover a target. After that, the
	// target is assigned to a node that has discovered it.
	discoveryGrace = 8 * time.Second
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
	view     *memberView
	logger   *slog.Logger
	failures prometheus.Counter // Failed requests to peers.
	withheld *atomic.Pointer[withheld]

	own    atomic.Pointer[targetList] // This node's targets. Nil until they are known.
	result atomic.Pointer[comparison] // Nil before the first comparison.

	// Only used by the goroutine of run.
	peers   map[string]*peerTargets
	lacking map[uint64]time.Time // Since when this node lacks each target that the majority has.
}

// comparison is an immutable result of comparing this node's targets with those of its peers.
type comparison struct {
	missing  keySets    // By peer, the targets of this node that the peer has not discovered.
	declined keySets    // By peer, the targets that it cannot scrape.
	unknown  []string   // The peers whose target lists cannot be fetched.
	lists    [][]uint64 // The discovered targets of each participating peer.
	lacking  int        // The number of targets that this node has lacked for lackingGrace.

	sources  map[string]nodeSources // By live peer.
	compared bool                   // False from the start until any peer's targets are known, or given up on.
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

// targetList is an immutable list of targets.
type targetList struct {
	keys []uint64 // Sorted results of targetKey.
	hash string
}

func newTargetList(keys []uint64) *targetList {
	hash := xxhash.New()
	_ = binary.Write(hash, binary.LittleEndian, keys) // Writing to a hash cannot fail.
	return &targetList{keys, fmt.Sprintf("%x", hash.Sum64())}
}

func hasKey(sorted []uint64, key uint64) bool {
	_, found := slices.BinarySearch(sorted, key)
	return found
}

// peerTargets is the last known state of another node's targets.
type peerTargets struct {
	targetList
	missing      map[uint64]absence // The targets of this node that the peer lacks.
	declined     map[uint64]bool    // Immutable.
	declinedHash string
	sources      sourceList
	failingSince time.Time // Since when requests to the peer fail, or zero.
}

// absence describes a target that a peer lacks.
type absence struct {
	since time.Time
	lost  bool // Whether the peer used to have the target.
}

// setOwn sets the sorted keys of the targets that this node has discovered.
func (c *discoveryComparer) setOwn(keys []uint64) { c.own.Store(newTargetList(keys)) }

// ownTargets returns this node's targets. The list is zero until they are known.
func (c *discoveryComparer) ownTargets() *targetList { return cmp.Or(c.own.Load(), &targetList{}) }

// ownHash returns the hash of this node's targets, or false if they are not known yet.
func (c *discoveryComparer) ownHash() (string, bool) {
	hash := c.ownTargets().hash
	return hash, hash != ""
}

// latest returns the result of the latest comparison.
func (c *discoveryComparer) latest() *comparison {
	if result := c.result.Load(); result != nil {
		return result
	}
	return &comparison{}
}

// ServeHTTP serves the keys of this node's targets to a peer.
func (c *discoveryComparer) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	_ = binary.Write(w, binary.LittleEndian, c.ownTargets().keys) // The peer retries on failure.
}

// run keeps the comparison up to date until ctx is done, and calls changed after each change that
// affects the assignment.
func (c *discoveryComparer) run(ctx context.Context, changed func()) {
	for cluster.Sleep(ctx, compareInterval); ctx.Err() == nil; cluster.Sleep(ctx, tick.Until(compareInterval)) {
		if c.compare(ctx, time.Now()) {
			changed()
		}
	}
}

// compare fetches the lists whose hashes have changed, and reports whether the result affects the
// assignment. It remembers the targets of nodes that are down, because their machines still have
// the same machine-local targets. See assignment.localOwner.
func (c *discoveryComparer) compare(ctx context.Context, now time.Time) bool {
	own, differ := c.ownTargets(), false
	next := &comparison{missing: keySets{}, declined: keySets{}, sources: map[string]nodeSources{}}
	for _, m := range c.view.members() {
		if hash, _ := targetsAttribute.Get(m).LastKnown(); m.ID == c.view.cluster.ID() || hash == "" {
			continue
		}
		o := c.updatePeer(ctx, m, own, now)
		if !o.failingSince.IsZero() && now.Sub(o.failingSince) >= discoveryGrace {
			next.unknown = append(next.unknown, m.ID)
			continue
		}
		if o.sources.hash != "" {
			next.sources[m.ID] = nodeSources{o.sources.byID, o.keys}
		}
		if len(o.declined) > 0 {
			next.declined[m.ID] = o.declined
		}
		if scrapingAttribute.Get(m).Reported() {
			next.lists, differ = append(next.lists, o.keys), differ || o.hash != own.hash
		}
	}
	if len(c.peers) > len(next.lists) {
		c.forgetRemovedNodes()
	}
	before, counts := c.latest(), map[string]int{}
	next.compared = before.compared || len(next.sources)+len(next.unknown) > 0
	for id, o := range c.peers {
		for key, a := range o.missing {
			grace := discoveryGrace
			if a.lost && !next.stillExists(key, true) {
				grace = removalGrace
			}
			// A target must not move back to a peer that still lacks it.
			if before.missing[id][key] || now.Sub(a.since) >= grace {
				next.missing.add(id, key)
				counts[id]++
			}
		}
	}
	if differ {
		next.lacking = c.countLacking(own, next, now)
	} else {
		c.lacking = nil
	}
	c.result.Store(next)
	if !maps.EqualFunc(next.missing, before.missing, maps.Equal) {
		c.logger.Info("Nodes have discovered different targets; each target is assigned to a node that has discovered it",
			"missing", counts)
		return true
	}
	return !reflect.DeepEqual(next.declined, before.declined) || !slices.Equal(next.unknown, before.unknown) ||
		!reflect.DeepEqual(next.sources, before.sources)
}

// forgetRemovedNodes drops the targets of the nodes that are no longer members of the cluster.
func (c *discoveryComparer) forgetRemovedNodes() {
	members, _ := c.view.cluster.Machines()
	maps.DeleteFunc(c.peers, func(id string, _ *peerTargets) bool {
		_, isMember := members[id]
		return len(members) > 0 && !isMember
	})
}

// updatePeer brings the lists of a peer up to date and returns them.
func (c *discoveryComparer) updatePeer(ctx context.Context, m cluster.Member, own *targetList, now time.Time) *peerTargets {
	o := c.peers[m.ID]
	if o == nil {
		o = &peerTargets{}
		c.peers[m.ID] = o
	}
	err := c.updateDiscovered(ctx, m, o, own, now)
	if err == nil {
		err = c.updateDeclined(ctx, m, o)
	}
	if err == nil {
		err = c.updateSources(ctx, m, o)
	}
	if err == nil {
		o.failingSince = time.Time{}
		return o
	}
	c.failures.Inc()
	if o.failingSince.IsZero() {
		o.failingSince = now
		c.logger.Warn("Cannot fetch the discovered targets of another node, will retry", "other_node", m.ID, "err", err)
	}
	return o
}

func (c *discoveryComparer) updateDiscovered(ctx context.Context, m cluster.Member, o *peerTargets, own *targetList, now time.Time) (err error) {
	hash, _ := targetsAttribute.Get(m).LastKnown()
	if hash == own.hash {
		o.targetList, o.missing = *own, nil
		return nil
	}
	keys := o.keys
	if hash != o.hash {
		if keys, err = c.fetch(ctx, m.ID, targetsPath); err != nil {
			return err
		}
	}
	o.missing = o.findMissing(own.keys, keys, now)
	o.targetList = targetList{keys, hash}
	return nil
}

func (c *discoveryComparer) updateDeclined(ctx context.Context, m cluster.Member, o *peerTargets) (err error) {
	state, _ := stateAttribute.Get(m).LastKnown()
	if state.DeclinedHash == o.declinedHash {
		return nil
	}
	var keys []uint64
	if state.DeclinedHash != "" {
		if keys, err = c.fetch(ctx, m.ID, declinedPath); err != nil {
			return err
		}
	}
	o.declined, o.declinedHash = make(map[uint64]bool, len(keys)), ""
	for _, key := range keys {
		o.declined[key] = true
	}
	if len(keys) > 0 {
		o.declinedHash = newTargetList(keys).hash // The list may be newer than the attribute.
	}
	return nil
}

func (c *discoveryComparer) updateSources(ctx context.Context, m cluster.Member, o *peerTargets) error {
	state, _ := stateAttribute.Get(m).LastKnown()
	hash := cmp.Or(state.SourcesHash, o.hash) // Version 0.4.0 reports no hash of its sources.
	switch own := c.withheld.Load().sources; {
	case hash == own.hash:
		o.sources = *own
	case hash != o.sources.hash:
		pairs, err := c.fetch(ctx, m.ID, sourcesPath)
		if err != nil && state.SourcesHash != "" { // Versions before 0.4.0 lack the endpoint.
			return err
		}
		o.sources = sourceList{newSourceList(pairs).byID, hash}
	}
	return nil
}

// findMissing returns the keys that are not in next, the peer's current targets.
func (o *peerTargets) findMissing(keys, next []uint64, now time.Time) map[uint64]absence {
	out := map[uint64]absence{}
	for _, key := range keys {
		if hasKey(next, key) {
			continue
		}
		a, known := o.missing[key]
		if !known {
			a = absence{since: now, lost: hasKey(o.keys, key)}
		}
		out[key] = a
	}
	return out
}

// countLacking returns the number of targets that a majority of the nodes has discovered, and that
// this node has lacked for lackingGrace.
func (c *discoveryComparer) countLacking(own *targetList, result *comparison, now time.Time) (n int) {
	lacking := map[uint64]time.Time{}
	for _, keys := range result.lists {
		for _, key := range keys {
			if _, counted := lacking[key]; counted || hasKey(own.keys, key) || 2*result.peersWith(key) <= len(result.lists)+1 {
				continue
			}
			since, known := c.lacking[key]
			if !known {
				since = now
			}
			if lacking[key] = since; now.Sub(since) >= lackingGrace {
				n++
			}
		}
	}
	c.lacking = lacking
	return n
}

// fetch returns the keys that node id serves at path.
func (c *discoveryComparer) fetch(ctx context.Context, id, path string) ([]uint64, error) {
	b, err := c.view.get(ctx, id, path)
	if err != nil {
		return nil, err
	}
	if len(b)%8 != 0 {
		return nil, fmt.Errorf("truncated target list of %d bytes", len(b))
	}
	out := make([]uint64, len(b)/8)
	_, err = binary.Decode(b, binary.LittleEndian, out)
	return out, err
}
