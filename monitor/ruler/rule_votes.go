// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"sync"

	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/health"
)

// ruleVotes tracks which rules, or which alert relabeling rules, the voters have loaded. Safe for
// concurrent use.
type ruleVotes struct {
	peers Peers                 // If nil, this node is the only voter.
	attr  attribute.Key[string] // The attribute that holds the hash.

	mu  sync.Mutex // Protects the fields below.
	own string     // Empty until this node has loaded its rules.
	// latest holds the last hash that each voter reported. It includes voters that are down,
	// because the wrong node is most likely to be elected right after another one has failed.
	latest map[string]string
}

// tally is a count of the voters by the hash of their rules.
type tally struct {
	own      string // The hash of this node, which need not be a voter.
	quorum   int
	current  map[string]int // Only voters with a fresh report.
	alive    map[string]int // Also live voters with a stale report.
	lastSeen map[string]int // Also voters that are down.
}

func (v *ruleVotes) setOwnHash(hash string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.own = hash
}

func (v *ruleVotes) ownHash() string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.own
}

// publish makes this node's hash known to its peers.
func (v *ruleVotes) publish(p Peers, attr attribute.Key[string]) {
	v.peers, v.attr = p, attr
	attr.PublishOptional(p, func() (string, bool) {
		hash := v.ownHash()
		return hash, hash != ""
	})
}

// count counts the votes. A voter that has not loaded its rules yet, or that runs a version without
// the attribute, abstains.
func (v *ruleVotes) count() tally { return v.countWith(v.ownHash()) }

// countWith is like count, but assumes that this node has the rules with the hash own.
func (v *ruleVotes) countWith(own string) tally {
	type vote struct {
		hash  string
		stale bool
	}
	self, voters := "", []string{""}
	live := map[string]vote{}
	if v.peers != nil {
		self, voters = v.peers.ID(), v.peers.Voters()
		for _, m := range v.peers.Members() {
			if hash, ok := v.attr.Get(m).LastKnown(); ok || !m.Stale {
				live[m.ID] = vote{hash, m.Stale}
			}
		}
	}
	live[self] = vote{hash: own}

	t := tally{own: own, quorum: len(voters)/2 + 1, current: map[string]int{}, alive: map[string]int{}, lastSeen: map[string]int{}}
	v.mu.Lock()
	defer v.mu.Unlock()
	latest := map[string]string{}
	for _, id := range voters {
		vote, alive := live[id]
		if !alive {
			vote.hash = v.latest[id]
		}
		if vote.hash == "" {
			continue
		}
		latest[id] = vote.hash
		t.lastSeen[vote.hash]++
		if alive {
			t.alive[vote.hash]++
		}
		if alive && !vote.stale {
			t.current[vote.hash]++
		}
	}
	v.latest = latest
	return t
}

// majority returns the hash that a majority of the voters last reported, or "" if there is none.
func (t tally) majority() string {
	for hash, votes := range t.lastSeen {
		if votes >= t.quorum {
			return hash
		}
	}
	return ""
}

// outvoted reports whether a majority of the voters agrees on other rules than this node's.
func (t tally) outvoted() bool {
	majority := t.majority()
	return t.own != "" && majority != "" && majority != t.own
}

// confirms reports whether a majority of the voters has the given rules right now. Deleting state
// requires this, because a stale report is no proof.
func (t tally) confirms(hash string) bool { return t.current[hash] >= t.quorum }

// prefers reports whether a leader should keep evaluating the rules with the given hash instead of
// the rules that it has loaded since. If there is no majority for any rules, it keeps them for as
// long as another live voter has them.
func (t tally) prefers(running string) bool {
	if running == t.own {
		return false
	}
	if majority := t.majority(); majority != "" {
		return majority != t.own
	}
	return t.alive[running] > 0
}

func (t tally) health() health.Result {
	var result health.Result
	switch majority := t.majority(); {
	case t.outvoted():
		result = health.Degradedf("its rules (hash %s) differ from those of the majority (hash %s); check its rule files and reload it",
			t.own, majority)
	case t.own != "" && majority == t.own:
		result = health.OK()
	}
	return result
}
