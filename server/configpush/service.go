// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package configpush carries out a push of the configuration, through any node: the live nodes
// check the bundle, the leader commits it, and the live nodes load it.
//
// Without a quorum, a node can take files for itself alone (Override). They never enter the log, so
// only another push can make them the cluster's version.
package configpush

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
)

const (
	// quorumTimeout limits a read or a commit. It is longer than a leader election.
	quorumTimeout = 10 * time.Second
	// nodeTimeout limits a node's check and its reload.
	nodeTimeout = time.Minute
)

// Local is this node's part in a push.
type Local interface {
	// Check reports whether this node could load b.
	Check(ctx context.Context, b config.Bundle) protocol.PushVerdict
	// UsesFiles reports whether this node ignores pushes.
	UsesFiles() bool
	// Load loads the current version in this node's state, unless the node runs it.
	Load(ctx context.Context) error
	// Newest returns the newest version that this node knows without a quorum.
	Newest() config.Version
	// Override runs files in place of a version, until Load is called or a newer version is stored.
	Override(ctx context.Context, version uint64, files config.Bundle) error
	// Settle waits until the leader has counted this node's votes, and their result is in effect.
	Settle() error
}

// Service implements config.Service. Safe for concurrent use.
type Service struct {
	cluster *cluster.Node
	state   *fsm.FSM
	local   Local
	logger  *slog.Logger

	committing chan struct{} // Has an element while this node, as the leader, commits a version.
}

// NewService registers the handlers for the other nodes, so it must be called before c starts.
func NewService(c *cluster.Node, state *fsm.FSM, local Local, logger *slog.Logger) *Service {
	s := &Service{cluster: c, state: state, local: local, logger: logger, committing: make(chan struct{}, 1)}
	protocol.ConfigCheckCall.Handle(c.RPC, func(ctx context.Context, b config.Bundle) (protocol.PushVerdict, error) {
		return local.Check(ctx, b), nil
	})
	protocol.ConfigCommitCall.Handle(c.RPC, s.handleCommit)
	protocol.ConfigLoadCall.Handle(c.RPC, s.handleLoad)
	return s
}

// History implements config.Service.
func (s *Service) History(ctx context.Context) (config.History, error) {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	index, err := s.cluster.Requests.ReadIndex(ctx)
	if err == nil {
		err = s.state.Wait(ctx, index)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s cannot reach a quorum or lags behind: %w", s.cluster.ID(), err)
	}
	return config.ReadHistory(s.state)
}

// Compare implements config.Service.
func (s *Service) Compare(ctx context.Context, files config.Bundle) (c config.Comparison, _ error) {
	if err := files.Validate(); err != nil {
		return c, fmt.Errorf("%w: %w", config.ErrInvalid, err)
	}
	history, err := s.History(ctx)
	if err != nil {
		return c, err
	}
	current, err := history.Current().Files()
	if err != nil {
		return c, err
	}
	c.Version, c.Files = history.Current().Number, config.Diff(current, files)
	verdict := s.check(ctx, files)
	c.Rejection, c.Warnings = verdict.Rejection+verdict.Unchecked, verdict.Warnings
	return c, nil
}

// Push implements config.Service.
func (s *Service) Push(ctx context.Context, r config.Request, user string) (result config.Result, _ error) {
	if err := r.Validate(); err != nil {
		return result, fmt.Errorf("%w: %w", config.ErrInvalid, err)
	}
	history, err := s.History(ctx)
	if err != nil {
		return result, err
	}
	step, err := history.Plan(r, user, time.Now())
	if err != nil {
		return result, err
	}
	stored := protocol.ConfigCommitResponse{Version: step.Version, Unchanged: step.Unchanged}
	stored.Index, _ = s.state.Applied()
	if !step.Changes.Empty() {
		verdict := s.check(ctx, step.Files)
		switch {
		case verdict.Rejection != "":
			return result, fmt.Errorf("%w: %s", config.ErrInvalid, verdict.Rejection)
		case verdict.Unchecked != "":
			return result, errors.New(verdict.Unchecked)
		}
		result.Warnings = verdict.Warnings
		if stored, err = s.commit(ctx, protocol.ConfigCommitRequest{Request: r, User: user}); err != nil {
			return result, err
		}
	}
	result.Version, result.Unchanged = stored.Version, stored.Unchanged
	result.Nodes = s.loadEverywhere(ctx, stored.Index)
	return result, nil
}

// check combines the verdicts of the live nodes. A node that cannot check must not block a push, which
// may be the remedy for its full disk, but at least one node must have checked.
func (s *Service) check(ctx context.Context, files config.Bundle) protocol.PushVerdict {
	var rejections, warnings, unchecked findings
	checkedBy := 0
	for _, a := range askAll(ctx, s.cluster, protocol.ConfigCheckCall, files) {
		switch {
		case errors.Is(a.err, transport.ErrDead):
		case a.err != nil:
			unchecked.add(a.id, "could not check the files: "+a.err.Error())
		case a.value.Unchecked != "":
			unchecked.add(a.id, "could not check the files: "+a.value.Unchecked)
		default:
			checkedBy++
			rejections.add(a.id, a.value.Rejection)
			warnings.add(a.id, a.value.Warnings...)
		}
	}
	if checkedBy == 0 {
		return protocol.PushVerdict{Unchecked: "no node has checked the files: " + strings.Join(unchecked.describe(0), "; ")}
	}
	return protocol.PushVerdict{
		Rejection: strings.Join(rejections.describe(checkedBy), "\n"),
		Warnings:  slices.Concat(warnings.describe(checkedBy), unchecked.describe(0)),
	}
}

// findings holds distinct messages, each with the nodes that have reported it.
type findings struct {
	texts []string
	nodes map[string][]string
}

func (f *findings) add(node string, texts ...string) {
	if f.nodes == nil {
		f.nodes = map[string][]string{}
	}
	for _, text := range texts {
		if text == "" || slices.Contains(f.nodes[text], node) {
			continue
		}
		if f.nodes[text] == nil {
			f.texts = append(f.texts, text)
		}
		f.nodes[text] = append(f.nodes[text], node)
	}
}

// describe returns the messages. Each names its nodes, unless their number is all.
func (f *findings) describe(all int) (out []string) {
	for _, text := range f.texts {
		if nodes := f.nodes[text]; len(nodes) != all {
			text = fmt.Sprintf("on %s: %s", strings.Join(nodes, ", "), text)
		}
		out = append(out, text)
	}
	return out
}
