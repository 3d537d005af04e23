// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package recovery gives a node its vote back that has lost its log or its vote, once that is safe.
package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	file = "recovering"
	// emptied is a reason: there is nothing left here that could still be read.
	emptied = "the data directory was empty"
)

// State is that of a node which does not know what it has promised to Raft: its log or its vote was damaged, or
// its data directory is empty. An empty one may belong to a voter that was wiped, which looks like any new node.
//
// Raft counts on what a voter has said: entries that it acknowledged, votes that it gave. If this node voted, a leader
// could be elected that lacks an acknowledged entry which only this node and one that is down had. If it took entries
// from the leader of an old term, after having voted for a later one, both leaders could commit. So a node that recovers
//
//   - gives no vote and no pre-vote, and does not stand for election;
//   - takes nothing from a leader until it knows the terms of enough others, and then nothing of an earlier term;
//
// until it holds all that the leader had, see Rejoin. The state is kept in <Dir>/raft/recovering. A new node loses it
// by forming a cluster: then all of the others are new as well.  Tests: TestRecovery*.
type State struct {
	path   string
	logger *slog.Logger

	mu      sync.Mutex    // protects the following
	record  *Loss         // nil: this node knows all that it said
	minTerm uint64        // least term to be spoken to; 0: not known yet
	partner string        // the one node to which a vote may be given, see Learn
	learnt  chan struct{} // closed when minTerm is known
	yields  time.Time     // until when this node does not stand for election, though it has its vote, see Yield
}

// Loss is what the file says. Never changed, only replaced.
type Loss struct {
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
	// Forming are the voters of the cluster that this new node has agreed to form. With them it speaks freely.
	Forming []string `json:"forming,omitempty"`
}

// Open reads the state below the raft directory dir; fresh says that there was no directory before. A file that
// cannot be read counts: it was there for a reason.
func Open(dir string, fresh bool, logger *slog.Logger) (*State, error) {
	s := &State{path: filepath.Join(dir, file), logger: logger, learnt: make(chan struct{})}
	b, err := durable.ReadLine(s.path)
	switch {
	case err == nil:
		s.record = &Loss{}
		if err := json.Unmarshal(b, s.record); err != nil {
			s.record = &Loss{Reason: "the record of an earlier loss is unreadable", Since: time.Now()}
		}
	case errors.Is(err, durable.ErrSum):
		s.record = &Loss{Reason: "the record of an earlier loss is damaged", Since: time.Now()}
	case !errors.Is(err, os.ErrNotExist):
		return nil, err
	case fresh:
		return s, s.Begin(emptied)
	}
	return s, nil
}

// Begin takes this node its vote, durably. The first reason is kept.
func (s *State) Begin(reason string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := Loss{Reason: reason, Since: time.Now()}
	if s.record != nil {
		x.Reason, x.Since = s.record.Reason, s.record.Since
	}
	return s.writeLocked(x)
}

func (s *State) writeLocked(x Loss) error {
	b, err := json.Marshal(x)
	if err != nil {
		return err
	}
	if err := durable.ReplaceLine(s.path, b); err != nil {
		return fmt.Errorf("note the loss of memory: %w", err)
	}
	s.record = &x
	return nil
}

// Form lets a new node speak with the voters of the cluster that it is about to form with them.
func (s *State) Form(group []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.record == nil || slices.Equal(s.record.Forming, group) {
		return nil
	}
	x := *s.record
	x.Forming = group
	return s.writeLocked(x)
}

// End gives the vote back, durably.
func (s *State) End() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.record == nil {
		return nil
	}
	if err := os.Remove(s.path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := durable.SyncDir(filepath.Dir(s.path)); err != nil {
		return err
	}
	s.record = nil
	return nil
}

// Get returns the record, nil when this node remembers.
func (s *State) Get() *Loss {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record // never changed, only replaced
}

// Active tells whether this node has no vote.
func (s *State) Active() bool { return s.Reason() != "" }

// Reason is why this node has no vote, "" if it has one.
func (s *State) Reason() string {
	x := s.Get()
	if x == nil || x.Forming != nil {
		return ""
	}
	return x.Reason
}

// Learn sets the least term. partner is the only other voter that has anything: in a cluster of two it holds all that was ever committed, for
// that took both. So it may lead; and without this node's vote nobody would ever.
func (s *State) Learn(minTerm uint64, partner string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.minTerm == 0 {
		close(s.learnt)
	}
	s.minTerm, s.partner = max(s.minTerm, minTerm, 1), partner
}

// Learnt is closed when the node knows from which term on it may follow a leader.
func (s *State) Learnt() <-chan struct{} { return s.learnt }

// Term is what this node may tell a leader that asks in which term it is; current is Raft's.
func (s *State) Term(current uint64) (uint64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.record == nil || s.record.Forming != nil:
		return current, nil
	case s.minTerm == 0:
		return 0, errors.New("this node has lost its term")
	}
	return max(s.minTerm, current), nil
}

// MayVote tells whether a request for a vote reaches Raft.
func (s *State) MayVote(candidate string, term uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.record == nil || plant.VoteWithoutMemory:
		return true
	case s.record.Forming != nil:
		return slices.Contains(s.record.Forming, candidate)
	}
	return s.minTerm > 0 && term >= s.minTerm && candidate == s.partner
}

// Yield keeps this node from standing for election until then.
func (s *State) Yield(until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.yields = until
}

// MayStand tells whether this node may ask for votes.
func (s *State) MayStand() bool {
	s.mu.Lock()
	yields := time.Now().Before(s.yields)
	s.mu.Unlock()
	return !yields && (!s.Active() || plant.VoteWithoutMemory)
}

// MayFollow tells whether a leader's entries or snapshot reach Raft. wait: not known yet; else stale is the term to
// answer with.
func (s *State) MayFollow(leader string, term uint64) (ok, wait bool, stale uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.record == nil || plant.VoteWithoutMemory {
		return true, false, 0
	}
	if s.record.Forming != nil {
		if slices.Contains(s.record.Forming, leader) {
			return true, false, 0
		}
		// Another cluster has this node as a member: it may be a wiped one after all.
		x := *s.record
		x.Forming = nil
		if err := s.writeLocked(x); err != nil {
			s.logger.Error("A leader is not answered", "leader", leader, "err", err)
			return false, true, 0
		}
	}
	switch {
	case s.minTerm == 0:
		return false, true, 0
	case term < s.minTerm:
		return false, false, s.minTerm
	}
	return true, false, 0
}
