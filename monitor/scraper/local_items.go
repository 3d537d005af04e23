// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/internal/config/rollout"
	"github.com/deucaliondb/deucalion/internal/coordination/attribute"
)

// machineLocalField lists the items of the configuration that each node applies for itself, so that
// the status of a rollout does not wait for the nodes to agree on them.
var machineLocalField = attribute.NewField[map[rollout.Section][]string]("machine_local")

// machineLocalItems returns the jobs that have only pinned targets, and the pinned static targets.
func (s *Scraper) machineLocalItems() map[rollout.Section][]string {
	inv, jobs := s.inventory.Load(), *s.effective.Load()
	local, statics := map[string]bool{}, map[string]bool{}
	for at, t := range inv.targets {
		if inv.onlyPinned[at.job] {
			local[at.job] = true
		}
		if t.pinned && jobs[at.job].statics[staticID(at.job, t.own, t.group)] != "" {
			statics[staticID(at.job, t.own, t.group)] = true
		}
	}
	if len(local)+len(statics) == 0 {
		return nil
	}
	return map[rollout.Section][]string{
		rollout.Jobs:          append([]string{}, slices.Sorted(maps.Keys(local))...),
		rollout.StaticTargets: append([]string{}, slices.Sorted(maps.Keys(statics))...),
	}
}
