// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestChartLoadsClusterAlertsOnce(t *testing.T) {
	const old = "rule_files: [rules.yml, discovery-alerts.yml]\n"
	for name, c := range map[string]struct {
		installed, values string
		want              int
	}{
		"new":                 {"", "", 1},
		"own alerts.yml":      {"", "ruleFiles: {alerts.yml: {groups: []}}", 1},
		"own file, same name": {"", "ruleFiles: {deucalion-alerts.yml: {groups: []}}", 1},
		"copy in ruleFiles":   {"", "ruleFiles: {a.yml: {groups: [{rules: [{alert: DeucalionNoQuorum}]}]}}", 0},
		"copy in rules":       {"", "rules: '- alert: DeucalionNoQuorum'", 0},
		"own config":          {"", "config: 'global: {}'", 0},
		"turned off":          {"", "clusterAlerts: false", 0},
		"old":                 {old, "", 0},
		"old and turned on":   {old, "clusterAlerts: true", 1},
	} {
		t.Run(name, func(t *testing.T) {
			config := upgradedConfig(t, c.installed, c.values)
			require.Equal(t, c.want, strings.Count(config, "deucalion-alerts.yml"))
			require.Equal(t, config, upgradedConfig(t, config, c.values), "the next upgrade must change nothing")
		})
	}
}
