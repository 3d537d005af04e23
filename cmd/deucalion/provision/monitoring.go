// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"path"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
)

// planMonitoring plans the files with which the nodes scrape each other.
func (p *plan) planMonitoring() error {
	targets := "- targets:\n"
	for _, node := range p.cluster.Nodes {
		targets += "  - '" + httpAddress(node) + "'\n"
	}
	if p.prefix != "" {
		targets += "  labels: {__metrics_path__: " + p.prefix + "/metrics}\n"
	}
	password := []byte(p.passwords[monitorUser] + "\n")
	p.putOnNodes(nodefiles.MonitorPasswordFile, password, secretMode)
	for _, node := range p.cluster.Nodes {
		if err := p.generate(path.Join(node, nodefiles.TargetsFile), targets, plainMode); err != nil {
			return err
		}
	}
	return p.planMonitoringCopies(targets, password)
}
