// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"cmp"
	"slices"
	"time"
)

// Siblings are targets of one job with the same URL and different labels. They have the same key, so
// only the list of sources shows that a node has lost some of them.

// siblingKey tells t from its siblings in comparison.missing. It is not sent to other nodes.
func (t *target) siblingKey() uint64 { return t.key ^ t.hash }

// lostSibling is a target that a peer lacks although it has one of the target's siblings.
type lostSibling struct {
	peer string
	key  uint64 // See siblingKey.
}

// addLostSiblings adds to next.missing the siblings that a peer has lacked for their grace period.
func (c *discoveryComparer) addLostSiblings(next, before *comparison, own *inventory, now time.Time) {
	known := c.siblings
	c.siblings = map[lostSibling]time.Time{}
	differing := map[string]sourcesByKey{}
	for id := range next.sources {
		if c.peers[id].sources.hash != own.withheld.sources.hash {
			differing[id] = c.peers[id].sources.byKey()
		}
	}
	if len(differing) == 0 {
		return
	}
	ownSources := own.withheld.sources.byKey()
	for _, t := range own.targets {
		peers := peersWithOnlySiblings(t.key, own.sourceOf(t.target), ownSources, differing)
		grace := discoveryGrace
		if 2*len(peers) > len(next.sources)+1 {
			grace = removalGrace
		}
		for _, id := range peers {
			lost := lostSibling{id, t.siblingKey()}
			c.siblings[lost] = cmp.Or(known[lost], now)
			if before.missing.Has(id, lost.key) || now.Sub(c.siblings[lost]) >= grace {
				next.missing[id] = append(next.missing[id], lost.key)
			} else {
				c.settled = false
			}
		}
	}
	for id := range differing {
		slices.Sort(next.missing[id])
	}
}

// sourcesByKey is the inverse of sourceList.byID. The sources are sorted.
type sourcesByKey map[uint64][]uint64

func (l sourceList) byKey() sourcesByKey {
	out := sourcesByKey{}
	for source, keys := range l.byID {
		for _, key := range keys {
			out[key] = append(out[key], source)
		}
	}
	for _, sources := range out {
		slices.Sort(sources)
	}
	return out
}

// peersWithOnlySiblings returns the peers that lack a target, but have one that some node has beside
// it. Any other target with its key is the same one with other labels, and must not be scraped twice.
func peersWithOnlySiblings(key, source uint64, own sourcesByKey, peers map[string]sourcesByKey) (ids []string) {
	isSibling := func(other uint64) bool {
		for _, peer := range peers {
			if hasKey(peer[key], source) && hasKey(peer[key], other) {
				return true
			}
		}
		return hasKey(own[key], other)
	}
	for id, peer := range peers {
		if !hasKey(peer[key], source) && slices.ContainsFunc(peer[key], isSibling) {
			ids = append(ids, id)
		}
	}
	return ids
}
