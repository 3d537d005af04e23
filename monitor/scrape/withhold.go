// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// This file finds the targets that this node must not scrape, because that would store other series
// than the agreed configuration does:
//
//   - those of a job, or a static target, with other settings than the agreed ones;
//   - those of a job, or a static target, that the majority has removed;
//   - those of a minority's job that duplicate a target of an agreed job, as after a rename;
//   - those whose series other nodes scrape at another address (sources.go).
//
// Machine-local targets are exempt, because no other node can scrape them. Each node decides only
// for itself, and its peers take over when it declines.

// withheld is an immutable result of withholder.update.
type withheld struct {
	targets map[uint64]bool // The keys of the targets that this node must not scrape.
	// jobs holds the agreed jobs that this node does not run with the agreed settings and static targets.
	// It declines them, so that its peers need not wait until they notice that it lacks their targets.
	jobs       []string
	outvoted   map[string]bool // Those of jobs that have other settings.
	duplicates []string        // The minority's jobs that have targets in targets.
	statics    []string        // The staticID of each static target in targets.
	sources    sourceList      // Of the targets that the agreed configuration allows.
}

// disagreement lists how the jobs of this node differ from the agreed configuration.
type disagreement struct {
	outvoted map[string]bool // Jobs with other settings, or removed ones.
	statics  map[string]bool // The same for static targets, by staticID.
	minority map[string]bool // Jobs for which nothing is agreed.
	lacking  map[string]bool // Agreed jobs that this node does not have.
	partial  map[string]bool // Agreed jobs of which it lacks an agreed static target.
}

func findDisagreement(v *rollout.View, jobs jobConfigs, manyMachines bool, shared []netip.Addr) disagreement {
	d := disagreement{map[string]bool{}, map[string]bool{}, map[string]bool{}, map[string]bool{}, map[string]bool{}}
	for name, hash := range v.Agreed[rollout.Jobs] {
		if _, ok := jobs[name]; !ok && hash != rollout.Removed {
			d.lacking[name] = true
		}
	}
	for id, hash := range v.Agreed[rollout.StaticTargets] {
		name, _ := splitStaticID(id)
		job, has := jobs[name]
		lacksTarget := has && job.hash == v.Agreed[rollout.Jobs][name] && job.statics[id] == ""
		if lacksTarget && hash != rollout.Removed && !(manyMachines && job.isLocalStatic(id, shared)) {
			d.partial[name] = true
		}
	}
	for name, job := range jobs {
		switch want, ok := v.Agreed[rollout.Jobs][name]; {
		case !ok && len(v.Agreed[rollout.Jobs]) > 0:
			d.minority[name] = true
		case ok && want != job.hash:
			d.outvoted[name] = true
		case ok:
			for id, hash := range job.statics {
				if !v.Allows(rollout.StaticTargets, id, hash) && !(manyMachines && job.isLocalStatic(id, shared)) {
					d.statics[id] = true
				}
			}
		}
	}
	return d
}

// item identifies an item of the agreed configuration.
type item struct {
	section rollout.Section
	id      string
}

// withholder computes the withheld targets. Not safe for concurrent use.
type withholder struct {
	view         *rollout.View
	jobs         *jobConfigs
	shared       []netip.Addr
	disagreement disagreement // Between view and jobs.

	// unserved holds since when no participating node has the agreed settings of an item.
	unserved map[item]time.Time

	inputs withholdInputs
	result *withheld
}

// withholdInputs is everything that the withheld targets depend on, apart from the catalog.
type withholdInputs struct {
	disagreement
	manyMachines bool
	voters       int
	position     int           // Of this node in peers, or -1.
	peers        []nodeSources // By member. Empty for this node.
	compared     bool          // See comparison.
}

// update returns the withheld targets. catalogChanged says whether c has changed since the last call.
func (w *withholder) update(v *rollout.View, c *catalog, catalogChanged bool, a *assignment, comparer *discoveryComparer) withheld {
	peers, manyMachines := comparer.latest(), len(a.Machines) > 0
	if v != w.view || c.jobs != w.jobs || manyMachines != w.inputs.manyMachines || !slices.Equal(c.shared, w.shared) {
		w.shared = c.shared
		w.view, w.jobs, w.disagreement = v, c.jobs, findDisagreement(v, *c.jobs, manyMachines, c.shared)
	}
	in := withholdInputs{
		disagreement: w.disagreement, manyMachines: manyMachines, voters: len(v.Voters),
		position: slices.Index(a.Members, a.Self), compared: peers.compared,
	}
	for _, id := range a.Members {
		in.peers = append(in.peers, peers.sources[id])
	}
	before, now := w.unserved, time.Now()
	w.unserved = map[item]time.Time{}
	in.outvoted = w.served(rollout.Jobs, in.outvoted, a, before, now)
	in.statics = w.served(rollout.StaticTargets, in.statics, a, before, now)
	if w.result == nil || catalogChanged || !reflect.DeepEqual(in, w.inputs) {
		next := in.withhold(c)
		in.withholdMoved(c, next, comparer.own.Load().keys)
		// Each poll compares the result with the previous one, which is only cheap if they share memory.
		if !reflect.DeepEqual(next, w.result) {
			w.result = next
		}
	}
	w.inputs = in
	return *w.result
}

// served returns ids without the items whose agreed settings no participating node has had for
// discoveryGrace. This node's own settings are then better than no scrapes. The delay lets the other
// nodes start or restart.
func (w *withholder) served(section rollout.Section, ids map[string]bool, a *assignment, before map[item]time.Time, now time.Time) map[string]bool {
	participates := func(node string) bool { return slices.Contains(a.Members, node) }
	out := maps.Clone(ids)
	for id := range ids {
		if !participates(a.Self) || w.view.Agreed[section][id] == rollout.Removed || slices.ContainsFunc(w.view.Holders(section, id), participates) {
			continue
		}
		since, known := before[item{section, id}]
		if !known {
			since = now
		}
		if w.unserved[item{section, id}] = since; now.Sub(since) >= discoveryGrace {
			delete(out, id)
		}
	}
	return out
}

func (in withholdInputs) withhold(c *catalog) *withheld {
	out := &withheld{
		jobs:     slices.Concat(slices.Sorted(maps.Keys(in.outvoted)), slices.Sorted(maps.Keys(in.lacking)), slices.Sorted(maps.Keys(in.partial))),
		statics:  slices.Collect(maps.Keys(in.statics)),
		targets:  map[uint64]bool{},
		outvoted: in.outvoted,
	}
	if len(in.outvoted)+len(in.statics)+len(in.minority) == 0 {
		return out
	}
	taken, duplicates := in.agreedTargets(c), map[string]bool{}
	mayBeRenamed := len(in.lacking) > 0 && !in.compared
	for t := range c.all {
		if t.local && in.manyMachines {
			continue
		}
		job := t.job.JobName
		duplicate := in.minority[job] && (taken[t.url] || taken[t.endpoint])
		if duplicate {
			duplicates[job] = true
		}
		otherSettings := in.outvoted[job] || in.statics[staticID(job, t.own, t.group)]
		if duplicate || otherSettings || in.minority[job] && mayBeRenamed {
			out.targets[t.key] = true
		}
	}
	out.duplicates = slices.Sorted(maps.Keys(duplicates))
	return out
}

// agreedTargets returns the target.url or the target.endpoint of the agreed jobs' targets. A job
// that this node's files lack has probably been renamed, perhaps with another path, so the endpoint
// counts. Otherwise, another path is another target.
func (in withholdInputs) agreedTargets(c *catalog) map[uint64]bool {
	taken := map[uint64]bool{}
	if len(in.minority) == 0 {
		return taken
	}
	for t := range c.all {
		if in.minority[t.job.JobName] {
			continue
		}
		taken[t.url] = true
		if !(*c.jobs)[t.job.JobName].loaded {
			taken[t.endpoint] = true
		}
	}
	for _, peer := range in.peers {
		for job := range in.lacking {
			for _, endpoint := range peer.byID[jobKey(job)] {
				taken[endpoint] = true
			}
		}
	}
	return taken
}

// withholdMoved sets out.sources, and adds the targets that other nodes scrape at another address.
// offered holds the keys that this node has offered so far.
func (in withholdInputs) withholdMoved(c *catalog, out *withheld, offered []uint64) {
	var pairs, sources []uint64
	for t := range c.all {
		if t.local && in.manyMachines || out.targets[t.key] {
			continue
		}
		source := c.sourceOf(t)
		sources = append(sources, source)
		pairs = append(pairs, source, t.key, jobKey(t.job.JobName), t.endpoint)
	}
	out.sources = newSourceList(pairs)
	nodes := slices.Clone(in.peers)
	if in.position >= 0 {
		nodes[in.position] = nodeSources{out.sources.byID, offered}
	}
	differs := func(n nodeSources) bool {
		return len(n.byID) > 0 && !maps.EqualFunc(n.byID, out.sources.byID, slices.Equal)
	}
	if !slices.ContainsFunc(nodes, differs) {
		return
	}
	slices.Sort(sources)
	for _, source := range slices.Compact(sources) {
		for _, key := range yieldedKeys(source, out.sources.byID[source], nodes, in.voters) {
			out.targets[key] = true
		}
	}
}
