// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"log/slog"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
)

// targetSets holds target groups by job, in the form in which discovery passes them to the scrape
// manager.
type targetSets map[string][]*targetgroup.Group

// identity holds the properties of a discovered target that sharding needs.
type identity struct {
	key    uint64 // Determines the owner. See targetKey.
	hash   uint64 // See targetHash. 0 if the target is dropped or invalid.
	local  bool   // Whether the target is machine-local. See local.go.
	panics bool   // Whether relabeling the target makes Prometheus panic.

	labelsHash uint64        // Includes the internal labels, as the scrape manager's deduplication does.
	socket     bool          // Whether the target is scraped through a Unix socket.
	series     uint64        // The hash of the labels that the target's series get.
	interval   time.Duration // The scrape interval.
	url        uint64        // The hash of the URL.
	endpoint   uint64        // The hash of the URL without its scheme and path.
}

type jobGroup struct {
	job   string
	group *targetgroup.Group
}

// catalog holds all discovered targets, including those of other nodes. Relabeling is expensive, so
// it caches the identities of each group. That is valid because discovery replaces a group instead
// of modifying it. Not safe for concurrent use.
type catalog struct {
	jobs       *jobConfigs
	configs    map[string]*config.ScrapeConfig // Of jobs.
	sets       targetSets
	completeAt map[string][]time.Time // By job, mechanism.completeAt when sets was read.
	identities map[jobGroup][]identity
	logger     *slog.Logger
}

// update replaces the discovered targets.
func (c *catalog) update(sets targetSets) {
	identities := make(map[jobGroup][]identity, len(c.identities))
	builder := labels.NewBuilder(labels.EmptyLabels())
	for job, groups := range sets {
		cfg := c.configs[job]
		if cfg == nil {
			continue // The job has just been removed from the configuration.
		}
		for _, g := range groups {
			id := jobGroup{job, g}
			if identities[id] = c.identities[id]; identities[id] == nil {
				identities[id] = c.identify(builder, cfg, g)
			}
		}
	}
	c.sets, c.identities = sets, identities
}

// identify returns the identity of each target in g.
func (c *catalog) identify(b *labels.Builder, cfg *config.ScrapeConfig, g *targetgroup.Group) []identity {
	out := make([]identity, len(g.Targets))
	for i, own := range g.Targets {
		var panicked any
		if out[i], panicked = identifyOne(b, cfg, own, g.Labels); panicked != nil {
			c.logger.Error("Ignoring target because relabeling it panicked",
				"job", cfg.JobName, "address", addressOf(own, g.Labels), "err", panicked)
		}
	}
	return out
}

func addressOf(own, group model.LabelSet) string {
	if address, ok := own[model.AddressLabel]; ok {
		return string(address)
	}
	return string(group[model.AddressLabel])
}

// identifyOne relabels a target as the scrape manager will. A target that is dropped or invalid is
// keyed by its discovered address, so that exactly one node lists it as dropped or logs the error.
func identifyOne(b *labels.Builder, cfg *config.ScrapeConfig, own, group model.LabelSet) (id identity, panicked any) {
	defer func() {
		if panicked = recover(); panicked != nil { // The same panic would crash the scrape manager.
			id = identity{panics: true}
		}
	}()
	ls, err := scrape.PopulateLabels(b, cfg, own, group)
	if err != nil || ls.IsEmpty() {
		return identity{key: targetKey(cfg.JobName, addressOf(own, group))}, nil
	}
	t := scrape.NewTarget(ls, cfg, own, group)
	interval, _ := model.ParseDuration(ls.Get(model.ScrapeIntervalLabel)) // PopulateLabels has validated it.
	u := t.URL()
	return identity{
		key:   targetKey(cfg.JobName, u.String()),
		hash:  targetHash(t),
		local: localTarget(cfg, t.DiscoveredLabels(b), ls),

		labelsHash: ls.Hash(),
		socket:     ls.Get(scrape.UnixSocketLabel) != "",
		series:     t.Labels(b).Hash(),
		interval:   time.Duration(interval),
		url:        xxhash.Sum64String(u.String()),
		endpoint:   xxhash.Sum64String(u.Host + "?" + u.RawQuery),
	}, nil
}

// keys returns the sorted keys of all targets that are neither dropped nor withheld.
func (c *catalog) keys(withheld map[uint64]bool) []uint64 {
	var out []uint64
	for _, ids := range c.identities {
		for _, id := range ids {
			if id.hash != 0 && !withheld[id.key] {
				out = append(out, id.key)
			}
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// assignedTarget is a target together with its relation to this node.
type assignedTarget struct {
	labels    model.LabelSet // The target's own discovered labels, without those of its group.
	hash      uint64
	owned     bool // Whether this node owns the target.
	reachable bool // Whether this node can scrape the target.
}

// assign calls yield for each target of a group, with its owner determined by s. It yields a local
// target once per machine.
func (c *catalog) assign(s *assignment, at jobGroup, yield func(assignedTarget)) {
	b := labels.NewBuilder(labels.EmptyLabels())
	s = s.forJob(at.job)
	for i, id := range c.identities[at] {
		own := at.group.Targets[i]
		if id.panics {
			continue
		}
		if !id.local || len(s.machines) == 0 {
			yield(assignedTarget{own, id.hash, s.self != "" && !s.superseded[id.key] && s.owner(id.key) == s.self, !s.superseded[id.key]})
			continue
		}
		for _, m := range s.machines {
			nodes := s.discoverers(m.nodes, id.key)
			node, down := s.localOwner(nodes, id.key)
			if len(nodes) == 0 || down && own[containerLabel] != "" {
				continue // The machine lacks the target, or it is down and its containers are unknown.
			}
			w := assignedTarget{
				labels: nameMachine(b, c.configs[at.job], own, at.group.Labels, m.name),
				owned:  node == s.self, reachable: !down && slices.Contains(m.nodes, s.self),
			}
			if down {
				w.labels = markUnreachable(w.labels, m.name)
			}
			if ls, err := scrape.PopulateLabels(b, c.configs[at.job], w.labels, at.group.Labels); err == nil {
				w.hash = targetHash(scrape.NewTarget(ls, c.configs[at.job], w.labels, at.group.Labels))
			}
			yield(w)
		}
	}
}

// markUnreachable makes the scrapes of a target fail immediately without a network request. It sets
// a nonexistent Unix socket, whose name appears in the error that /api/v1/targets shows.
func markUnreachable(own model.LabelSet, machine string) model.LabelSet {
	return own.Merge(model.LabelSet{scrape.UnixSocketLabel: model.LabelValue("no node on machine " + machine)})
}

// ownTargets returns the targets that this node scrapes: those that it owns under s, and those in
// handingOver. It returns them both as groups and as hashes by job. Empty groups and jobs are
// included, so that the scrape manager stops their targets but keeps listing the pool.
func (c *catalog) ownTargets(s *assignment, handingOver keySets) (sets targetSets, targets keySets) {
	sets, targets = make(targetSets, len(c.sets)), keySets{}
	for job, groups := range c.sets {
		if c.configs[job] == nil {
			continue
		}
		sets[job] = make([]*targetgroup.Group, 0, len(groups))
		for _, g := range groups {
			filtered := &targetgroup.Group{Labels: g.Labels, Source: g.Source}
			c.assign(s, jobGroup{job, g}, func(w assignedTarget) {
				if !w.owned && !(w.reachable && handingOver[job][w.hash]) {
					return
				}
				filtered.Targets = append(filtered.Targets, w.labels)
				if w.hash != 0 {
					targets.add(job, w.hash)
				}
			})
			sets[job] = append(sets[job], filtered)
		}
	}
	return sets, targets
}

// moves compares two assignments. It returns the number of targets that move to this node, and the
// targets that move away, by job.
func (c *catalog) moves(from, to *assignment) (movedIn int, movedOut keySets) {
	movedOut = keySets{}
	for at := range c.identities {
		had := map[uint64]bool{}
		c.assign(from, at, func(w assignedTarget) { had[w.hash] = had[w.hash] || w.owned })
		c.assign(to, at, func(w assignedTarget) {
			switch {
			case w.hash == 0 || had[w.hash] == w.owned:
			case w.owned:
				movedIn++
			default:
				movedOut.add(at.job, w.hash)
			}
		})
	}
	return movedIn, movedOut
}
