// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/discovery"
)

// Prometheus's notifier keeps one queue per Alertmanager that it knows. This file gives it queues
// for the Alertmanagers that only peers have discovered, by way of an extra configuration entry.

// relayScheme is prepended to the URL of an Alertmanager that only peers have discovered. No HTTP
// client accepts such a URL, so this node cannot send to an address that a peer has named.
const relayScheme = "relay+"

// discoveryKey returns the key of the i-th entry in config.AlertmanagerConfigs.ToMap.
func discoveryKey(i int) string { return fmt.Sprintf("config-%d", i) }

// withRelayEntry returns a copy of c with an extra first entry in alerting.alertmanagers. It moves
// the global alert_relabel_configs into the other entries, so that the extra entry gets the alerts
// with external labels only, and the peer that sends them applies its own relabeling.
func withRelayEntry(c *config.Config) *config.Config {
	relayed := config.DefaultAlertmanagerConfig
	// On reload, the notifier passes queues on between entries with equal settings. No entry in a
	// configuration file has this scheme, so none can inherit the queues of this one.
	relayed.Scheme = relayScheme
	entries := config.AlertmanagerConfigs{&relayed}
	for _, am := range c.AlertingConfig.AlertmanagerConfigs {
		own := *am
		own.AlertRelabelConfigs = slices.Concat(c.AlertingConfig.AlertRelabelConfigs, am.AlertRelabelConfigs)
		entries = append(entries, &own)
	}
	out := *c
	out.AlertingConfig = config.AlertingConfig{AlertmanagerConfigs: entries}
	return &out
}

// machineSuffix follows the URL of an Alertmanager at localhost on another machine, and precedes
// the ID of a node there. Each machine has its own queue, like each server of an HA pair.
const machineSuffix = "@node="

// alertmanagersOf returns the URLs of the Alertmanagers that a peer has discovered, with a
// machineSuffix where the URL means another Alertmanager to this node. A stale report counts,
// because removing a queue would drop its alerts, and a slow peer may be the only one that can deliver.
func alertmanagersOf(p Peers, m cluster.Member) (urls []string) {
	found, _ := protocol.AlertmanagersAttr.Get(m).LastKnown()
	for _, raw := range found {
		u, err := url.Parse(raw)
		if err != nil {
			continue
		}
		local, _ := discovery.ClassifyHost(u.Hostname(), p.Roster.SharedAddresses())
		if local {
			u.Path += suffixFor(p, m.ID)
		}
		urls = append(urls, u.String())
	}
	return urls
}

// suffixFor returns the same suffix for all nodes on the machine of a peer, or "" on this machine.
func suffixFor(p Peers, peer string) string {
	machines, _ := p.Roster.Machines()
	if machines[peer] == machines[p.Roster.ID()] {
		return ""
	}
	first := peer
	for id, machine := range machines {
		if machine == machines[peer] {
			first = min(first, id)
		}
	}
	return machineSuffix + first
}

// isOnOtherMachine reports whether a queue is for an Alertmanager that only its own machine reaches.
func isOnOtherMachine(queue string) bool { return strings.Contains(queue, machineSuffix) }

// isOnThisMachine reports whether a queue is for an Alertmanager at this node's localhost.
func (i *isolation) isOnThisMachine(queue string) bool {
	u, err := url.Parse(queue)
	if err != nil || isOnOtherMachine(queue) {
		return false
	}
	local, _ := discovery.ClassifyHost(u.Hostname(), i.peers.Roster.SharedAddresses())
	return local
}

// peerAlertmanagers returns the sorted results of alertmanagersOf for all live peers.
func peerAlertmanagers(p Peers) (urls []string) {
	for _, m := range otherMembers(p) {
		urls = append(urls, alertmanagersOf(p, m)...)
	}
	slices.Sort(urls)
	return slices.Compact(urls)
}

// relayTargets returns the targets of the extra entry: the URLs in remote that are not in own.
func relayTargets(remote []string, own []*url.URL) (groups []*targetgroup.Group) {
	for _, raw := range remote {
		u, err := url.Parse(raw)
		if err != nil || slices.ContainsFunc(own, func(o *url.URL) bool { return o.String() == raw }) {
			continue
		}
		groups = append(groups, &targetgroup.Group{
			Targets: []model.LabelSet{{model.AddressLabel: model.LabelValue(u.Host)}},
			Labels: model.LabelSet{
				model.SchemeLabel: model.LabelValue(relayScheme + u.Scheme),
				alertsPathLabel:   model.LabelValue(u.Path),
			},
		})
	}
	return groups
}

// withoutRelayScheme returns the actual URLs of the Alertmanagers behind the given queues.
func withoutRelayScheme(queues []*url.URL) []*url.URL {
	for _, u := range queues {
		u.Scheme = strings.TrimPrefix(u.Scheme, relayScheme)
		u.Path, _, _ = strings.Cut(u.Path, machineSuffix)
	}
	return queues
}
