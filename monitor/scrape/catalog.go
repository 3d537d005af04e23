// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
)

// targetSets holds the results of discovery by job.
type targetSets map[string][]*targetgroup.Group

// target is a discovered target, with the results of its relabeling.
type target struct {
	job        *config.ScrapeConfig
	own, group model.LabelSet // The discovered labels.
	source     string         // Of its group, for the errors that its pool logs.

	key     uint64 // Determines the owner. See targetKey.
	hash    uint64 // See targetHash. 0 if the target is dropped or invalid.
	local   bool   // Whether the target is machine-local. See local.go.
	invalid error

	identity uint64        // See targetIdentity.
	socket   bool          // Whether the target is scraped through a Unix socket.
	series   uint64        // The hash of the labels that the target's series get.
	interval time.Duration // The scrape interval.
	timeout  time.Duration
	url      uint64 // The hash of the URL.
	endpoint uint64 // The hash of the URL without its scheme and path.
}

// jobTargets holds the relabeled targets of a job. It is immutable.
type jobTargets struct {
	cfg        *config.ScrapeConfig
	byGroup    [][]target // In the order of catalog.sets.
	active     []*target  // Those that are neither dropped nor invalid.
	hasInvalid bool
}

// catalog holds all discovered targets, including those of other nodes. Relabeling is expensive, so
// it caches the targets of each group. That is valid because discovery replaces a group instead of
// modifying it. The catalog likewise replaces its maps, so a copy of it is a snapshot.
type catalog struct {
	jobs       *jobConfigs
	sets       targetSets             // Nil before the first configuration.
	completeAt map[string][]time.Time // By job, the completionTime of each mechanism when sets was read.
	relabeled  map[string]*jobTargets
	shared     []netip.Addr // See Cluster.SharedAddresses.
	logger     *slog.Logger
}

// setSharedAddresses reports whether shared has changed, and then classifies all targets again.
func (c *catalog) setSharedAddresses(shared []netip.Addr) (changed bool) {
	if slices.Equal(shared, c.shared) {
		return false
	}
	c.shared, c.relabeled = shared, nil
	return c.update(c.sets)
}

// update replaces the discovered targets, and reports whether any job has changed.
func (c *catalog) update(sets targetSets) (changed bool) {
	relabeled := make(map[string]*jobTargets, len(sets))
	for job, groups := range sets {
		relabeled[job] = c.relabelJob((*c.jobs)[job].ScrapeConfig, groups)
	}
	changed = !maps.Equal(relabeled, c.relabeled)
	c.sets, c.relabeled = sets, relabeled
	return changed
}

// relabelJob relabels those of groups that are not cached. Groups with invalid targets never are,
// because alerts expect each update to raise prometheus_target_sync_failed_total.
func (c *catalog) relabelJob(cfg *config.ScrapeConfig, groups []*targetgroup.Group) *jobTargets {
	old, oldGroups := c.relabeled[cfg.JobName], c.sets[cfg.JobName]
	cached := map[*targetgroup.Group][]target{}
	if old != nil && old.cfg == cfg {
		if !old.hasInvalid && slices.Equal(groups, oldGroups) {
			return old
		}
		for i, g := range oldGroups {
			cached[g] = old.byGroup[i]
		}
	}
	next := &jobTargets{cfg: cfg, byGroup: make([][]target, 0, len(groups))}
	builder := labels.NewBuilder(labels.EmptyLabels())
	for _, g := range groups {
		targets, found := cached[g]
		if !found || slices.ContainsFunc(targets, func(t target) bool { return t.invalid != nil }) {
			targets = c.relabelGroup(builder, cfg, g)
		}
		next.byGroup = append(next.byGroup, targets)
		for i := range targets {
			next.hasInvalid = next.hasInvalid || targets[i].invalid != nil
			if targets[i].hash != 0 {
				next.active = append(next.active, &targets[i])
			}
		}
	}
	return next
}

func (c *catalog) relabelGroup(b *labels.Builder, cfg *config.ScrapeConfig, g *targetgroup.Group) []target {
	g = DropOversizedLabels(targetSets{cfg.JobName: {g}}, c.logger)[cfg.JobName][0]
	targets := make([]target, 0, len(g.Targets))
	for _, own := range g.Targets {
		t, panicked := newTarget(b, cfg, own, g.Labels, c.shared)
		if panicked != nil {
			c.logger.Error("Ignoring target because relabeling it panicked",
				"job", cfg.JobName, "address", addressOf(own, g.Labels), "err", panicked)
			continue
		}
		t.source = g.Source
		targets = append(targets, t)
	}
	return targets
}

func addressOf(own, group model.LabelSet) string {
	if address, ok := own[model.AddressLabel]; ok {
		return string(address)
	}
	return string(group[model.AddressLabel])
}

// newTarget relabels a target. A target that is dropped or invalid is keyed by its discovered address,
// so that exactly one node lists it as dropped or logs the error.
func newTarget(b *labels.Builder, cfg *config.ScrapeConfig, own, group model.LabelSet, shared []netip.Addr) (_ target, panicked any) {
	defer func() { panicked = recover() }() // A label can become too large.
	ls, err := scrape.PopulateLabels(b, cfg, own, group)
	if err != nil || ls.IsEmpty() {
		return target{job: cfg, own: own, group: group, key: targetKey(cfg.JobName, addressOf(own, group)), invalid: err}, nil
	}
	t := scrape.NewTarget(ls, cfg, own, group)
	interval, _ := model.ParseDuration(ls.Get(model.ScrapeIntervalLabel)) // PopulateLabels has validated both.
	timeout, _ := model.ParseDuration(ls.Get(model.ScrapeTimeoutLabel))
	u := t.URL()
	return target{
		job: cfg, own: own, group: group,
		key:   targetKey(cfg.JobName, u.String()),
		hash:  targetHash(t),
		local: localTarget(cfg, t.DiscoveredLabels(b), ls, shared),

		identity: targetIdentity(ls, u),
		socket:   ls.Get(scrape.UnixSocketLabel) != "",
		series:   t.Labels(b).Hash(),
		interval: time.Duration(interval),
		timeout:  time.Duration(timeout),
		url:      xxhash.Sum64String(u.String()),
		endpoint: xxhash.Sum64String(u.Host + "?" + u.RawQuery),
	}, nil
}

// all yields every target that is neither dropped nor invalid.
func (c *catalog) all(yield func(*target) bool) {
	for _, job := range c.relabeled {
		for _, t := range job.active {
			if !yield(t) {
				return
			}
		}
	}
}

// equals reports whether a pool cannot tell t from o. It only compares the labels of
// machine-local targets, because the others keep their identity while they are unchanged.
func (t *target) equals(o *target) bool {
	return t == o || t.local && t.own.Equal(o.own) && t.group.Equal(o.group)
}
