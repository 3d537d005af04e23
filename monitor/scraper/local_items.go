// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"maps"
	"slices"

	"github.com/deucaliondb/deucalion/internal/agreed"
	"github.com/deucaliondb/deucalion/internal/attribute"
)

// machineLocalField lists the items of the configuration that each node applies for itself, so that
// the status of a rollout does not wait for the nodes to agree on them.
var machineLocalField = attribute.NewField[map[agreed.Section][]string]("machine_local")

// machineLocalItems returns the jobs that have only pinned targets, and the pinned static targets.
func (s *Scraper) machineLocalItems() map[agreed.Section][]string {
	inv, jobs := s.inventory.Load(), *s.effective.Load()
	local, movable, statics := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for t := range inv.all {
		job := t.job.JobName
		if !inv.pinned(t) {
			movable[job] = true
			continue
		}
		local[job] = true
		if id := staticID(job, t.own, t.group); jobs[job].statics[id] != "" {
			statics[id] = true
		}
	}
	maps.DeleteFunc(local, func(job string, _ bool) bool { return movable[job] })
	if len(local)+len(statics) == 0 {
		return nil
	}
	return map[agreed.Section][]string{
		agreed.Jobs:          append([]string{}, slices.Sorted(maps.Keys(local))...),
		agreed.StaticTargets: append([]string{}, slices.Sorted(maps.Keys(statics))...),
	}
}
