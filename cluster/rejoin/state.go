// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package rejoin lets a node that has lost its persistent Raft state (log, term or vote) rejoin
// its cluster safely, by keeping it from voting until it has caught up.
//
// This recovery is automatic, and needs a quorum of intact nodes. If the quorum is lost, an
// operator runs "deucalion recover", which is package cluster/recovery. Package snapshotstore
// deletes an outdated state on purpose, to make space for a catch-up, and the node then rejoins
// through this package.
package rejoin

import (
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	markerFile = "recovering"
	// reasonEmptied is the reason for a node that started with no data at all. Peers compare it by
	// text, so it must not change.
	reasonEmptied = "the data directory was empty"
	// unsafeAdvice ends some reasons that 0.4.0 and earlier have persisted. It must not be repeated,
	// because the directory may be the last copy.
	unsafeAdvice = "; empty the data directory and let this node rejoin with the same ID"
)

// State tracks whether the node is recovering, which means that it no longer knows what it has
// promised to its peers. That is the case if its log or stable store was corrupt, or if its data
// directory is empty, because a wiped voter is indistinguishable from a new node.
//
// Raft's safety depends on voters remembering the entries that they acknowledged and the votes that
// they cast. If a recovering node voted, it could elect a leader that lacks a committed entry held
// only by this node and one that is down. If it accepted entries from a stale leader after having
// voted in a later term, both leaders could commit. Until it has caught up with the leader (see
// Rejoin), a recovering node therefore:
//
//   - grants no votes or pre-votes and does not campaign;
//   - accepts nothing from a leader until it has learned the terms of enough peers, and then
//     rejects earlier terms.
//
// The state is persisted in <Dir>/raft/recovering. A new node also leaves it by bootstrapping a
// cluster, because all of its peers are then new too. See the tests in package raftnode.
type State struct {
	path   string
	logger *slog.Logger

	mu         sync.Mutex    // Protects the fields below.
	record     *Marker       // Nil unless the node is recovering.
	minTerm    uint64        // Lowest term to accept, or 0 if not known yet.
	partner    string        // The only node that may get this node's vote; see SetMinTerm.
	learned    chan struct{} // Closed when minTerm is known.
	yieldUntil time.Time     // The node does not campaign before this time; see Yield.
}

// Marker is the content of the recovery marker file. It is immutable.
type Marker struct {
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
	// Forming lists the voters of the cluster that this new node has agreed to bootstrap. No
	// restrictions apply to RPCs from these nodes.
	Forming []string `json:"forming,omitempty"`
}

// Open loads the state from the Raft directory dir. fresh indicates that the directory was just
// created, which starts a recovery. A corrupt marker file also puts the node into recovery.
func Open(dir string, fresh bool, logger *slog.Logger) (*State, error) {
	s := &State{path: filepath.Join(dir, markerFile), logger: logger, learned: make(chan struct{})}
	b, err := durable.ReadLine(s.path)
	switch {
	case err == nil:
		s.record = &Marker{}
		if err := json.Unmarshal(b, s.record); err != nil {
			s.record = &Marker{Reason: "the recovery marker cannot be decoded", Since: time.Now()}
		}
		s.record.Reason = strings.TrimSuffix(s.record.Reason, unsafeAdvice)
	case errors.Is(err, durable.ErrChecksum):
		s.record = &Marker{Reason: "the recovery marker is corrupt", Since: time.Now()}
	case !errors.Is(err, os.ErrNotExist):
		return nil, err
	case fresh:
		return s, s.Begin(reasonEmptied)
	}
	return s, nil
}

// Begin durably marks the node as recovering. If it already is, the original reason is kept.
func (s *State) Begin(reason string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	x := Marker{Reason: reason, Since: time.Now()}
	if s.record != nil {
		x.Reason, x.Since = s.record.Reason, s.record.Since
	}
	return s.writeLocked(x)
}

func (s *State) writeLocked(x Marker) error {
	b, err := json.Marshal(x)
	if err != nil {
		return err
	}
	if err := durable.ReplaceLine(s.path, b); err != nil {
		return fmt.Errorf("write recovery marker: %w", err)
	}
	s.record = &x
	return nil
}

// AgreeToBootstrap lets a new node exchange Raft RPCs with group, the voters of the cluster that it
// is about to bootstrap.
func (s *State) AgreeToBootstrap(group []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.record == nil || slices.Equal(s.record.Forming, group) {
		return nil
	}
	x := *s.record
	x.Forming = group
	return s.writeLocked(x)
}

// End durably marks the recovery as complete, so that the node may vote again.
func (s *State) End() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.record == nil {
		return nil
	}
	if err := durable.Remove(s.path); err != nil {
		return err
	}
	s.record = nil
	return nil
}

// Get returns the recovery marker, or nil if there is none.
func (s *State) Get() *Marker {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.record // Safe to share because it is immutable.
}

// Active reports whether the node is recovering and therefore cannot vote.
func (s *State) Active() bool { return s.Reason() != "" }

// Reason returns why the node cannot vote, or "" if it can.
func (s *State) Reason() string {
	x := s.Get()
	if x == nil || x.Forming != nil {
		return ""
	}
	return x.Reason
}

// SetMinTerm sets the lowest term that the node accepts. partner, if not empty, is the only other
// voter with intact state, and the only candidate that this node may vote for. In a two-node
// cluster the partner holds every committed entry, because a commit needs both nodes. It is
// therefore safe to elect, and no leader could be elected without this node's vote.
func (s *State) SetMinTerm(minTerm uint64, partner string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.minTerm == 0 {
		close(s.learned)
	}
	s.minTerm, s.partner = max(s.minTerm, minTerm, 1), partner
}

// MinTermKnown returns a channel that is closed once the lowest acceptable term is known.
func (s *State) MinTermKnown() <-chan struct{} { return s.learned }

// Term returns the term to report to a leader that is confirming its leadership, given Raft's
// current term. It fails while a recovering node does not know the lowest acceptable term.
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

// MayVote reports whether a vote or pre-vote request should be passed to Raft.
func (s *State) MayVote(candidate string, term uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.record == nil:
		return true
	case s.record.Forming != nil:
		return slices.Contains(s.record.Forming, candidate)
	}
	return s.minTerm > 0 && term >= s.minTerm && candidate == s.partner
}

// Yield prevents the node from campaigning until the given time. It can still vote.
func (s *State) Yield(until time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.yieldUntil = until
}

// MayCampaign reports whether the node may campaign.
func (s *State) MayCampaign() bool {
	s.mu.Lock()
	yielding := time.Now().Before(s.yieldUntil)
	s.mu.Unlock()
	return !yielding && !s.Active()
}

// MayFollow reports whether a leader's entries or snapshot should be passed to Raft. If not, either
// wait is true because the decision is still open, or stale is the term with which to reject the
// leader.
func (s *State) MayFollow(leader string, term uint64) (ok, wait bool, stale uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.record == nil {
		return true, false, 0
	}
	if s.record.Forming != nil {
		if slices.Contains(s.record.Forming, leader) {
			return true, false, 0
		}
		// Another cluster has this node as a member, so it may be a wiped voter after all.
		x := *s.record
		x.Forming = nil
		if err := s.writeLocked(x); err != nil {
			s.logger.Error("Failed to persist the recovery marker; not responding to the leader", "leader", leader, "err", err)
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
