// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestReportsAlertingRulesWithoutAlertmanager(t *testing.T) {
	ruleFiles := func(rule string) string {
		file := filepath.Join(t.TempDir(), "rules.yml")
		require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, "groups: [{name: g, rules: [%s]}]", rule), 0o644))
		return fmt.Sprintf("rule_files: [%q]\n", file)
	}
	alerts, records := ruleFiles("{alert: A, expr: up}"), ruleFiles("{record: a, expr: up}")
	for name, c := range map[string]struct {
		own, peer string
		want      bool
		cause     string // What the API reports.
	}{
		"no Alertmanager":          {alerts, alerts, true, ""},
		"none is discovered":       {alerts + alerting(""), alerts + alerting(""), true, "yields no Alertmanager"},
		"this node has one":        {alerts + alerting("am"), alerts, false, ""},
		"a peer can relay":         {alerts + alerting(""), alerts + alerting("am"), false, ""},
		"only a peer has an entry": {alerts, alerts + alerting("am"), false, ""},
		"only a recording rule":    {records, records, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := startRelay(t, c.own, c.peer)
				require.Equal(t, c.want, h.rulers[0].lacksAlertmanager())
				causes := termLists{&term{notifier: h.notifier}}.DiscoveryErrors()
				if c.cause == "" {
					require.Empty(t, causes)
					return
				}
				require.Len(t, causes, 1)
				require.Contains(t, causes[0], c.cause)
			})
		})
	}
}
