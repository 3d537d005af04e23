// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configpush

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// commit asks the leader to store a version. Repeating the request is safe because of its ID.
func (s *Service) commit(ctx context.Context, r protocol.ConfigCommitRequest) (protocol.ConfigCommitResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*quorumTimeout)
	defer cancel()
	for {
		var response protocol.ConfigCommitResponse
		err := cluster.ErrNoLeader
		leader, known := s.cluster.Roster.Leader()
		if known {
			response, err = ask(ctx, s.cluster, leader, protocol.ConfigCommitCall, r)
		}
		switch {
		case response.Conflict != "":
			return response, fmt.Errorf("%w%s", config.ErrConflict, response.Conflict)
		case err == nil:
			return response, nil
		}
		timeutil.Sleep(ctx, pushPollInterval)
		if ctx.Err() != nil {
			return response, fmt.Errorf("the version may or may not be stored: %w", err)
		}
	}
}

// handleCommit compares the request with the history and stores the new version. The key-value store
// has no conditional write, so the leader handles one request at a time, fenced by its term.
func (s *Service) handleCommit(ctx context.Context, r protocol.ConfigCommitRequest) (response protocol.ConfigCommitResponse, _ error) {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	select {
	case s.committing <- struct{}{}:
		defer func() { <-s.committing }()
	case <-ctx.Done():
		return response, fmt.Errorf("timed out behind another push: %w", ctx.Err())
	}
	term := s.cluster.Roster.CurrentTerm()
	if !s.cluster.Roster.IsLeader() {
		return response, errors.New("this node is no longer the leader")
	}
	// An earlier push may have timed out with its entry in the log. It is applied before the barrier.
	var barrier kv.Changes
	kv.ConfigBarrier.Delete(&barrier)
	if err := s.cluster.Requests.Put(ctx, term, barrier); err != nil {
		return response, err
	}
	history, err := config.ReadHistory(s.state)
	if err != nil {
		return response, err
	}
	step, err := history.Plan(r.Request, r.User, time.Now())
	if errors.Is(err, config.ErrConflict) {
		response.Conflict = strings.TrimPrefix(err.Error(), config.ErrConflict.Error())
		return response, nil
	}
	if err != nil {
		return response, err
	}
	if !step.Changes.Empty() {
		if err := s.cluster.Requests.Put(ctx, term, step.Changes); err != nil {
			return response, err
		}
		s.logger.Info("Stored a new version of the configuration", "version", step.Version.Number, "caller", r.User)
	}
	response.Version, response.Unchanged = step.Version, step.Unchanged
	response.Index, _ = s.state.Applied()
	return response, nil
}
