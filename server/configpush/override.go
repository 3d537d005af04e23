// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configpush

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/config"
)

// CheckOverride implements config.Service.
func (s *Service) CheckOverride(ctx context.Context, files config.Bundle) (o config.Override, _ error) {
	if s.local.UsesFiles() {
		return o, fmt.Errorf("%w: node %s reads its own files, because it runs without --config.source=cluster; edit those, and reload it",
			config.ErrInvalid, s.cluster.ID())
	}
	if err := files.Validate(); err != nil {
		return o, fmt.Errorf("%w: %w", config.ErrInvalid, err)
	}
	if s.canPush(ctx) {
		return o, fmt.Errorf("%w: node %s has a quorum, so push without --without-quorum", config.ErrInvalid, s.cluster.ID())
	}
	verdict := s.local.Check(ctx, files)
	switch {
	case verdict.Rejection != "":
		return o, fmt.Errorf("%w: %s", config.ErrInvalid, verdict.Rejection)
	case verdict.Unchecked != "":
		return o, errors.New("could not check the files: " + verdict.Unchecked)
	}
	o = config.Override{Node: s.cluster.ID(), Replaces: s.local.Newest(), Warnings: verdict.Warnings}
	for _, id := range slices.Sorted(slices.Values(s.cluster.Roster.Servers())) {
		o.Members = append(o.Members, config.Member{ID: id, Alive: s.cluster.Roster.Alive(id)})
	}
	return o, nil
}

// canPush reports whether this node reaches a leader that has a quorum. It waits out an election.
func (s *Service) canPush(ctx context.Context) bool {
	// A canceled request must not look like a lost quorum.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), quorumTimeout)
	defer cancel()
	_, err := s.cluster.Requests.ReadIndex(ctx)
	return err == nil
}

// Override implements config.Service.
func (s *Service) Override(ctx context.Context, files config.Bundle, user string) (config.Override, error) {
	o, err := s.CheckOverride(ctx, files)
	if err != nil {
		return o, err
	}
	if err := s.local.Override(ctx, o.Replaces.Number, files); err != nil {
		return o, err
	}
	s.logger.Warn("Loaded a configuration that was pushed without a quorum; run deucalion config push once the quorum is back",
		"replaces_version", o.Replaces.Number, "caller", user)
	return o, nil
}
