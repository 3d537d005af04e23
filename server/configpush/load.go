// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configpush

import (
	"context"
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// loadEverywhere waits until the live nodes run the version that is stored at index. A node keeps its
// previous jobs, rules and settings until a majority has the new ones, hence the second round.
func (s *Service) loadEverywhere(ctx context.Context, index uint64) []config.NodeResult {
	results := s.loadRound(ctx, protocol.ConfigLoadRequest{Index: index})
	if (config.Result{Nodes: results}).Err() != nil {
		return results
	}
	return s.loadRound(ctx, protocol.ConfigLoadRequest{Index: index, Settle: true})
}

func (s *Service) loadRound(ctx context.Context, r protocol.ConfigLoadRequest) (results []config.NodeResult) {
	for _, a := range askAll(ctx, s.cluster, protocol.ConfigLoadCall, r) {
		result := a.value
		switch {
		case errors.Is(a.err, transport.ErrDead):
			result.State = config.Away
		case a.err != nil:
			result.State, result.Error = config.Failed, "did not confirm the version: "+a.err.Error()
		}
		result.ID = a.id
		results = append(results, result)
	}
	return results
}

func (s *Service) handleLoad(ctx context.Context, r protocol.ConfigLoadRequest) (config.NodeResult, error) {
	if s.local.UsesFiles() {
		return config.NodeResult{State: config.UsesFiles}, nil
	}
	err := s.awaitIndex(ctx, r.Index)
	if err != nil && !s.cluster.HasCaughtUp() && s.cluster.Maintenance.DiskWarning() == "" {
		return config.NodeResult{State: config.Away}, nil
	}
	if err == nil {
		err = s.local.Load(ctx)
	}
	if err == nil && r.Settle {
		err = s.local.Settle()
	}
	switch {
	case err == nil:
		return config.NodeResult{State: config.Running}, nil
	case s.cluster.Stopping():
		return config.NodeResult{State: config.Away}, nil
	}
	return config.NodeResult{State: config.Failed, Error: err.Error()}, nil
}

func (s *Service) awaitIndex(ctx context.Context, index uint64) error {
	ctx, cancel := context.WithTimeout(ctx, quorumTimeout)
	defer cancel()
	err := s.state.Wait(ctx, index)
	if err == nil {
		return nil
	}
	cause := s.cluster.Ready()
	if cause != nil {
		err = cause
	}
	return fmt.Errorf("has not received the version yet: %w", err)
}
