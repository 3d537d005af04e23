// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
)

// LocalReceivers returns the Alertmanagers and the remote-write and remote-read endpoints of c that
// have a machine-local address, as pairs of setting and address. Such an address refers to a
// different service on each machine.
func LocalReceivers(c *config.Config) [][2]string {
	var out [][2]string
	add := func(setting, address string) {
		if isLocal(address) {
			out = append(out, [2]string{setting, address})
		}
	}
	for _, am := range c.AlertingConfig.AlertmanagerConfigs {
		for _, g := range staticGroups(am.ServiceDiscoveryConfigs) {
			for _, target := range g.Targets {
				add("alertmanagers", string(target[model.AddressLabel]))
			}
		}
	}
	for _, rw := range c.RemoteWriteConfigs {
		add("remote_write", rw.URL.Host)
	}
	for _, rr := range c.RemoteReadConfigs {
		add("remote_read", rr.URL.Host)
	}
	return out
}
