// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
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

// peerAlertmanagers returns the sorted URLs of the Alertmanagers that live peers have discovered. A
// stale report counts, because removing a queue would drop its alerts.
func peerAlertmanagers(p Peers) (urls []string) {
	for _, m := range otherMembers(p) {
		found, _ := alertmanagersAttr.Get(m).LastKnown()
		urls = append(urls, found...)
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
	}
	return queues
}
