// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/attribute"
)

// targetsAttribute is a hash of the keys of the targets that a node has discovered.
var targetsAttribute = attribute.NewKey[string]("targets")

const (
	// targetsPath is the peer endpoint that serves the keys of a node's discovered targets.
	targetsPath = "/scrape/targets"
	// maxTargetsBytes limits the size of a response from targetsPath.
	maxTargetsBytes = 64 << 20

	compareInterval = 2 * time.Second
	// discoveryGrace is how much later than this node a peer may discover a target. After that, the
	// target is assigned to a node that has discovered it.
	discoveryGrace = 8 * time.Second
	// removalGrace replaces discoveryGrace for a target that the peer used to have. Such a target
	// has probably been removed, and this node will soon notice too.
	removalGrace = 2 * time.Minute
)

// discoveryComparer compares the targets that the nodes have discovered. Usually all nodes have the
// same targets, which equal hashes confirm. If they differ, as with files that an agent writes on
// each machine, a target must be assigned to a node that has discovered it.
type discoveryComparer struct {
	cluster Cluster
	logger  *slog.Logger

	own     atomic.Pointer[targetList] // This node's targets. Nil until they are known.
	missing atomic.Pointer[keySets]    // See missingElsewhere. May be nil.
}

// targetList is an immutable list of the targets that a node has discovered.
type targetList struct {
	keys []uint64 // Sorted results of targetKey.
	hash string
}

// peerTargets is the last known discovery result of another node.
type peerTargets struct {
	targetList
	missing map[uint64]time.Time // The targets that the peer lacks, and when their grace periods end.
	failed  bool                 // Whether the last request to the peer failed.
}

// setOwn sets the sorted keys of the targets that this node has discovered.
func (c *discoveryComparer) setOwn(keys []uint64) {
	hash := xxhash.New()
	_ = binary.Write(hash, binary.LittleEndian, keys) // Writing to a hash cannot fail.
	c.own.Store(&targetList{keys, fmt.Sprintf("%x", hash.Sum64())})
}

// ownHash returns the hash of this node's targets, or false if they are not known yet.
func (c *discoveryComparer) ownHash() (string, bool) {
	if own := c.own.Load(); own != nil {
		return own.hash, true
	}
	return "", false
}

// missingElsewhere returns, for each peer, the targets that this node has discovered but the peer
// has not.
func (c *discoveryComparer) missingElsewhere() keySets {
	if missing := c.missing.Load(); missing != nil {
		return *missing
	}
	return nil
}

// ServeHTTP serves the keys of this node's targets to a peer.
func (c *discoveryComparer) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if own := c.own.Load(); own != nil {
		_ = binary.Write(w, binary.LittleEndian, own.keys) // The peer retries on failure.
	}
}

// run keeps missingElsewhere up to date until ctx is done, and calls changed after each change.
func (c *discoveryComparer) run(ctx context.Context, changed func()) {
	peers := map[string]*peerTargets{}
	for cluster.Sleep(ctx, compareInterval); ctx.Err() == nil; cluster.Sleep(ctx, compareInterval) {
		if c.compare(ctx, peers, time.Now()) {
			changed()
		}
	}
}

// compare fetches the targets of the peers whose hash has changed, and reports whether
// missingElsewhere has changed. It remembers the targets of nodes that have left, because their
// machines still have the same machine-local targets. See assignment.localOwner.
func (c *discoveryComparer) compare(ctx context.Context, peers map[string]*peerTargets, now time.Time) bool {
	own := c.own.Load()
	if own == nil {
		return false
	}
	for _, m := range c.cluster.Members() {
		peerHash, _ := targetsAttribute.Get(m).LastKnown() // A stale report counts too.
		if m.ID == c.cluster.ID() || peerHash == "" {
			continue
		}
		o := peers[m.ID]
		if o == nil {
			o = &peerTargets{}
			peers[m.ID] = o
		}
		next := o.keys
		switch peerHash {
		case own.hash:
			next = own.keys
		case o.hash:
		default:
			var err error
			if next, err = c.fetch(ctx, m.ID); err != nil {
				if !o.failed {
					c.logger.Warn("Cannot fetch the discovered targets of another node, will retry", "other_node", m.ID, "err", err)
				}
				o.failed = true
				continue
			}
		}
		o.missing = o.findMissing(own.keys, next, now)
		o.keys, o.hash, o.failed = next, peerHash, false
	}
	missing, counts := keySets{}, map[string]int{}
	for id, o := range peers {
		for key, from := range o.missing {
			if from.After(now) {
				continue
			}
			missing.add(id, key)
			counts[id]++
		}
	}
	if maps.EqualFunc(missing, c.missingElsewhere(), maps.Equal) {
		return false
	}
	c.missing.Store(&missing)
	c.logger.Info("Nodes have discovered different targets; each target is assigned to a node that has discovered it",
		"missing", counts)
	return true
}

// findMissing returns the keys that are not in next, the peer's current targets. It maps each to
// the end of its grace period.
func (o *peerTargets) findMissing(keys, next []uint64, now time.Time) map[uint64]time.Time {
	out := map[uint64]time.Time{}
	for _, key := range keys {
		if _, has := slices.BinarySearch(next, key); has {
			continue
		}
		from, known := o.missing[key]
		if !known {
			from = now.Add(discoveryGrace)
			if _, had := slices.BinarySearch(o.keys, key); had {
				from = now.Add(removalGrace)
			}
		}
		out[key] = from
	}
	return out
}

// fetch returns the keys of the targets that node id has discovered.
func (c *discoveryComparer) fetch(ctx context.Context, id string) ([]uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, compareInterval)
	defer cancel()
	resp, err := c.cluster.AskPeer(ctx, id, http.MethodGet, targetsPath, nil, nil)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, maxTargetsBytes))
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK || len(b)%8 != 0 {
		return nil, errors.New(resp.Status)
	}
	out := make([]uint64, len(b)/8)
	_, err = binary.Decode(b, binary.LittleEndian, out)
	return out, err
}
