// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

// This file changes the rule groups in the replicated state, through any node.
//
// Each group has a key of its own, so concurrent changes to different groups do not interfere, and
// the last change to the same group wins. A node checks the limits against a linearizable read and
// makes one change at a time. Changes that pass through different nodes at the same moment can
// therefore exceed a limit, by one change for each further node.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/query/syntax"
)

const (
	// Timeout limits the wait for a quorum. It is longer than a leader election.
	Timeout = 5 * time.Second
	// maxPending limits the changes that wait for their turn on one node.
	maxPending = 64
)

var (
	// ErrInvalid is wrapped by the errors for a change that is invalid or exceeds a limit.
	ErrInvalid = errors.New("invalid rule group")
	// ErrNotFound means that the group or namespace to delete does not exist.
	ErrNotFound = errors.New("not found")

	errBusy = errors.New("too many changes of rule groups are in progress on this node")
)

// Cluster is the part of *replication.Path that a Store uses. The methods are documented there.
type Cluster interface {
	kv.Writer
	ReadIndex(ctx context.Context) (uint64, error)
}

// State is the part of *fsm.FSM that a Store uses. The methods are documented there.
type State interface {
	kv.Reader
	Wait(ctx context.Context, index uint64) error
	Applied() (index, term uint64)
}

// Store changes the stored rule groups. After an error other than ErrInvalid and ErrNotFound, a
// change may or may not take effect. Safe for concurrent use.
type Store struct {
	// Logger gets a line for each deleted group. It may be replaced before the first change.
	Logger *slog.Logger

	cluster  Cluster
	state    State
	validate func(Group) error

	pending chan struct{} // Has an element for each change that is waiting or running.
	turn    chan struct{} // Has an element while a change is running.
}

// New returns a Store that accepts the groups for which validate returns nil.
func New(c Cluster, state State, validate func(Group) error) *Store {
	return &Store{slog.New(slog.DiscardHandler), c, state, validate, make(chan struct{}, maxPending), make(chan struct{}, 1)}
}

// Apply commits a change as one log entry.
func (s *Store) Apply(ctx context.Context, c Change) error {
	return s.commit(ctx, c.Set, func() (Change, error) { return c, nil })
}

// Add stores those of the groups that do not exist yet, as one log entry.
func (s *Store) Add(ctx context.Context, groups []Group) error {
	return s.commit(ctx, groups, func() (c Change, _ error) {
		for _, g := range groups {
			if !Stored.Key(g.Key()).Exists(s.state) {
				c.Set = append(c.Set, g)
			}
		}
		return c, nil
	})
}

// Delete deletes a group, or all groups of the namespace if id has no name.
func (s *Store) Delete(ctx context.Context, id ID) error {
	existed := false // An earlier attempt may have deleted the groups.
	return s.commit(ctx, nil, func() (c Change, _ error) {
		for _, key := range Stored.IDs(s.state) {
			stored := ParseKey(key)
			inDeletedNamespace := id.Name == "" && stored.Namespace == id.Namespace
			if stored == id || inDeletedNamespace {
				c.Delete = append(c.Delete, stored)
				existed = true
			}
		}
		if !existed {
			return c, ErrNotFound
		}
		return c, nil
	})
}

// commit validates groups, and commits the change that plan derives from the current state.
func (s *Store) commit(ctx context.Context, groups []Group, plan func() (Change, error)) error {
	select {
	case s.pending <- struct{}{}:
		defer func() { <-s.pending }()
	default:
		return errBusy
	}
	var expansion syntax.Expansion
	for _, g := range groups {
		Expand(&expansion, g)
		err := expansion.Check()
		if err == nil { // Validation compiles the regular expressions.
			err = s.validate(g)
		}
		if err != nil {
			return fmt.Errorf("%w %.100q in namespace %.100q: %w", ErrInvalid, g.Name, g.Namespace, err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return fmt.Errorf("timed out behind other changes of rule groups; the cluster may have no quorum: %w", ctx.Err())
	}
	for {
		if err := s.attempt(ctx, plan); !errors.Is(err, kv.ErrTermOver) {
			return err
		}
	}
}

func (s *Store) attempt(ctx context.Context, plan func() (Change, error)) error {
	index, err := s.cluster.ReadIndex(ctx)
	if err == nil {
		err = s.state.Wait(ctx, index)
	}
	if err != nil {
		return fmt.Errorf("rule groups were not changed, because this node cannot reach a quorum or lags behind: %w", err)
	}
	// The fencing term keeps a request that is stuck at a deposed leader from overwriting a later
	// change.
	_, term := s.state.Applied()
	c, err := plan()
	if err != nil {
		return err
	}
	if err := s.checkTotalExpansion(c); err != nil {
		return fmt.Errorf("%w: together with the stored groups, %w", ErrInvalid, err)
	}
	changes, err := c.Encode(s.state)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	deleted := s.deletedBy(c)
	err = s.cluster.Put(ctx, term, changes)
	for _, id := range deleted {
		if err == nil {
			s.Logger.Info("Deleted a stored rule group", "namespace", id.Namespace, "group", id.Name)
		} else {
			s.Logger.Warn("A stored rule group may have been deleted", "namespace", id.Namespace, "group", id.Name, "err", err)
		}
	}
	if err != nil {
		return fmt.Errorf("the change of rule groups may or may not take effect: %w", err)
	}
	return nil
}

// deletedBy returns the stored groups that c deletes and does not set again.
func (s *Store) deletedBy(c Change) []ID {
	set := ByID(c.Set)
	ids := slices.Compact(slices.SortedFunc(slices.Values(c.Delete), ID.Compare))
	return slices.DeleteFunc(ids, func(id ID) bool {
		_, replaced := set[id]
		return replaced || !Stored.Key(id.Key()).Exists(s.state)
	})
}

// checkTotalExpansion applies the limit of one request to all groups after c, because the leader
// keeps their regular expressions compiled. A change that adds little is always accepted, so that
// groups beyond the limit can be corrected, and most changes need not read the other groups.
func (s *Store) checkTotalExpansion(c Change) error {
	var total, replaced syntax.Expansion
	Expand(&total, c.Set...)
	added := total.Bytes()
	if added <= memory.MaxRegexpBytes()/MaxGroups {
		return nil
	}
	stored, _ := List(s.state, "") // A group that cannot be decoded must not block others.
	set := ByID(c.Set)
	for _, g := range stored {
		_, isSet := set[g.ID]
		if isSet || slices.Contains(c.Delete, g.ID) {
			Expand(&replaced, g)
		} else {
			Expand(&total, g)
		}
	}
	if added <= replaced.Bytes() {
		return nil
	}
	return total.Check()
}
