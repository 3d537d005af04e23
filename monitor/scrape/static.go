// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"fmt"
	"net/netip"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/rollout"
)

// Static targets are written in the configuration file, so they change with a rollout like the other
// settings of their job. Other discovery results stay local.

// staticGroups returns the groups of the static_configs among configs.
func staticGroups(configs discovery.Configs) (groups []*targetgroup.Group) {
	for _, c := range configs {
		if static, ok := c.(discovery.StaticConfig); ok {
			groups = append(groups, static...)
		}
	}
	return groups
}

// staticID returns the ID of a static target in rollout.StaticTargets.
func staticID(job string, own, group model.LabelSet) string { return job + " " + addressOf(own, group) }

// splitStaticID reverses staticID. A job's name may contain spaces, but an address does not.
func splitStaticID(id string) (job, address string) {
	i := strings.LastIndexByte(id, ' ')
	return id[:max(0, i)], id[i+1:]
}

// isLocalStatic reports whether a static target is machine-local. If the job lacks the target, its
// address alone decides.
func (job jobConfig) isLocalStatic(id string, shared []netip.Addr) bool {
	_, address := splitStaticID(id)
	own := model.LabelSet{model.AddressLabel: model.LabelValue(address)}
	target, _ := newTarget(labels.NewBuilder(labels.EmptyLabels()), job.ScrapeConfig, own, job.staticLabels[id], shared)
	return target.local
}

// hashStaticTargets returns a hash of the labels of each static target, and the labels of its group,
// by staticID. The encoding must not change.
func hashStaticTargets(job *config.ScrapeConfig) (rollout.Hashes, map[string]model.LabelSet) {
	groupLabels := map[string]model.LabelSet{}
	sums := map[string]model.Fingerprint{}
	for _, g := range staticGroups(job.ServiceDiscoveryConfigs) {
		for _, own := range g.Targets {
			id := staticID(job.JobName, own, g.Labels)
			groupLabels[id] = g.Labels
			sums[id] += g.Labels.Merge(own).Fingerprint() // An address may be listed twice.
		}
	}
	hashes := make(rollout.Hashes, len(sums))
	for id, sum := range sums {
		hashes[id] = fmt.Sprint(sum)
	}
	return hashes, groupLabels
}
