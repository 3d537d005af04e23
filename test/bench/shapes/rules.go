// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"fmt"
	"strings"
)

const (
	objectiveHosts      = 50
	lastObjectiveRecord = "slo:left"
	firingRules         = 5
)

type ruleGroup struct {
	Name  string `json:"name"`
	Rules []rule `json:"rules"`
}

type rule struct {
	Record      string            `json:"record,omitempty"`
	Alert       string            `json:"alert,omitempty"`
	Expr        string            `json:"expr"`
	For         string            `json:"for,omitempty"`
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// objectiveGroups returns groups like those of SLO generators. Three rules read 20 series each, and
// the other three form a chain that depends on the first.
func objectiveGroups(n int) (groups []ruleGroup) {
	for g := range n {
		var rules []rule
		input := fmt.Sprintf(`app_m%d_total{instance="host-%d"}`, g%10, g%objectiveHosts)
		for _, window := range []string{"1m", "5m", "30m"} {
			rules = append(rules, rule{
				Record: "slo:ratio" + window, Expr: fmt.Sprintf("sum(rate(%s[%s]))", input, window),
				Labels: map[string]string{"slo": fmt.Sprint(g)},
			})
		}
		rules = append(rules,
			rule{Record: "slo:burn", Expr: fmt.Sprintf(`slo:ratio1m{slo="%d"} / 0.001`, g)},
			rule{Record: lastObjectiveRecord, Expr: fmt.Sprintf(`1 - slo:burn{slo="%d"}`, g)},
			rule{Alert: "BudgetSpent", Expr: fmt.Sprintf(`%s{slo="%d"} > 1`, lastObjectiveRecord, g), For: "2m"},
		)
		groups = append(groups, ruleGroup{fmt.Sprint("slo", g), rules})
	}
	return groups
}

// firingGroups returns one group of templated alerts, which fire for all series that they read.
func firingGroups() []ruleGroup {
	group := ruleGroup{Name: "firing"}
	for metric := range firingRules {
		group.Rules = append(group.Rules, rule{
			Alert: fmt.Sprint("Busy", metric), Expr: fmt.Sprintf("app_m%d_total >= 0", metric),
			Labels: map[string]string{"severity": "page"},
			Annotations: map[string]string{
				"summary":     "{{ $labels.instance }} has {{ $value | humanize }} events on {{ $labels.device }}",
				"description": strings.Repeat("Follow the runbook. ", 10),
			},
		})
	}
	return []ruleGroup{group}
}

// heavyGroups returns groups of two recording rules and five alerts that never fire, and the name
// of one recorded metric per group.
func heavyGroups(n int) (groups []ruleGroup, recorded []string) {
	for g := range n {
		rules := []rule{
			{Record: fmt.Sprintf("instance:m%d:rate", g), Expr: fmt.Sprintf("sum by (instance) (rate(app_m%d_total[2m]))", g)},
			{Record: fmt.Sprintf("mode:m%d:max", g), Expr: fmt.Sprintf("max by (mode) (app_m%d_total)", g+1)},
		}
		for k := range 5 {
			expr := fmt.Sprintf(`rate(app_m%d_total{device="dev%d"}[2m]) > 1e9`, g, k)
			rules = append(rules, rule{Alert: fmt.Sprintf("A%dx%d", g, k), Expr: expr, For: "5m"})
		}
		groups = append(groups, ruleGroup{fmt.Sprint("g", g), rules})
		recorded = append(recorded, rules[0].Record)
	}
	return groups, recorded
}
