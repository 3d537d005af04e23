// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"math"

	"github.com/deucaliondb/deucalion/cluster/imports"
)

// upgrade adds an unverified record for each source that an earlier release has imported. Those
// releases recorded neither the samples that they skipped nor the cutoff.
func (s *state) upgrade() {
	if s.Sources == nil {
		s.Sources = map[string]*record{}
	}
	names := s.Blocks
	s.Blocks = nil
	if s.Head != "" {
		names = append(names, walName)
	}
	for _, name := range names {
		if s.Sources[name] == nil {
			s.Sources[name] = &record{MinTime: math.MinInt64, MaxTime: math.MaxInt64, From: math.MinInt64}
		}
	}
}

// upgradeHorizon corrects the horizon that releases up to 0.5.0 have saved. They saved the start of
// the served samples, which is later, and that difference must not look like a raised retention.
func (mg *Migrator) upgradeHorizon(r imports.Retention) {
	served := r.Agreed
	if mg.hasBucket(r) {
		served = min(served, mg.bucketHorizon())
	}
	if mg.state.Horizon <= served {
		mg.state.Horizon = min(mg.state.Horizon, mg.horizon())
	}
}
