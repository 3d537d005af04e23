// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"sync"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
)

// inventory is an immutable snapshot of the catalog, for use by other goroutines.
type inventory struct {
	configs    map[string]*config.ScrapeConfig
	identities map[jobGroup][]identity
	machine    string // The name of this node's machine. Empty if the cluster has only one.

	// movable returns the targets that any node may scrape, by key. The index is built on first
	// use, because it is only needed when scrapes fail.
	movable func() map[uint64]discoveredTarget
}

// discoveredTarget is a target that relabeling does not drop.
type discoveredTarget struct {
	*identity
	job        *config.ScrapeConfig
	own, group model.LabelSet
}

// newInventory returns a snapshot of c. It shares the maps of c, which the catalog replaces instead
// of modifying them.
func newInventory(c *catalog, a *assignment) *inventory {
	inv := &inventory{configs: c.configs, identities: c.identities, machine: a.ownMachine()}
	inv.movable = sync.OnceValue(func() map[uint64]discoveredTarget {
		out := map[uint64]discoveredTarget{}
		for t := range inv.all {
			if !inv.pinned(t) && !t.socket {
				out[t.key] = t
			}
		}
		return out
	})
	return inv
}

// all yields every target.
func (inv *inventory) all(yield func(discoveredTarget) bool) {
	for at, ids := range inv.identities {
		for i := range ids {
			if ids[i].hash != 0 && !yield(discoveredTarget{&ids[i], inv.configs[at.job], at.group.Targets[i], at.group.Labels}) {
				return
			}
		}
	}
}

// pinned reports whether t is a different target on each machine of the cluster.
func (inv *inventory) pinned(t discoveredTarget) bool { return t.local && inv.machine != "" }

// onlyPinned reports whether a job has targets, and all of them are pinned.
func (inv *inventory) onlyPinned(job string) (pinned bool) {
	for t := range inv.all {
		if t.job.JobName != job {
			continue
		}
		if pinned = inv.pinned(t); !pinned {
			break
		}
	}
	return pinned
}

// relabel returns t as the scrape manager would create it.
func (t discoveredTarget) relabel() (*scrape.Target, error) {
	ls, err := scrape.PopulateLabels(labels.NewBuilder(labels.EmptyLabels()), t.job, t.own, t.group)
	if err != nil {
		return nil, err
	}
	return scrape.NewTarget(ls, t.job, t.own, t.group), nil
}
