// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"
)

const (
	dashboardFile = "../../../deploy/grafana/deucalion.json"
	alertsFile    = "../../../deploy/prometheus/alerts.yml"
	switchFile    = "../../../deploy/prometheus/dead-mans-switch.yml"
)

// expression is a PromQL expression from the dashboard.
type expression struct {
	where string // location, for failure messages
	text  string // with Grafana variables substituted
}

// dashboard is the part of Grafana's dashboard model that the tests use.
type dashboard struct {
	SchemaVersion int     `json:"schemaVersion"`
	Panels        []panel `json:"panels"`
	Templating    struct {
		List []struct {
			Name, Type string
			Query      any
		} `json:"list"`
	} `json:"templating"`
}

type panel struct {
	ID                       int
	Type, Title, Description string
	GridPos                  struct{ X, Y, W, H int }
	FieldConfig              struct {
		Defaults struct {
			Unit     string
			Mappings []any
		}
	}
	Targets []struct{ Expr, LegendFormat string }
}

func readDashboard(t *testing.T) dashboard {
	t.Helper()
	text, err := os.ReadFile(filepath.FromSlash(dashboardFile))
	require.NoError(t, err)
	var d dashboard
	require.NoError(t, json.Unmarshal(text, &d))
	return d
}

var (
	variables   = strings.NewReplacer("$__rate_interval", "2m", `"$job"`, `".*"`, `"$instance"`, `".*"`)
	labelValues = regexp.MustCompile(`^label_values\((.*), (\w+)\)$`)
)

// panelExpressions returns the queries of all panels.
func (d dashboard) panelExpressions() (out []expression) {
	for _, p := range d.Panels {
		for _, target := range p.Targets {
			out = append(out, expression{fmt.Sprintf("panel %q", p.Title), variables.Replace(target.Expr)})
		}
	}
	return out
}

// variableExpressions returns an equivalent PromQL query for each label_values variable.
func (d dashboard) variableExpressions(t *testing.T) (out []expression) {
	t.Helper()
	for _, v := range d.Templating.List {
		if v.Type != "query" {
			continue
		}
		q, _ := v.Query.(map[string]any)["query"].(string)
		m := labelValues.FindStringSubmatch(q)
		require.NotNil(t, m, "variable %s: %q", v.Name, q)
		out = append(out, expression{"variable " + v.Name, fmt.Sprintf("count by (%s) (%s)", m[2], variables.Replace(m[1]))})
	}
	return out
}

func newParser() parser.Parser { return parser.NewParser(parser.Options{}) }

func readAlerts(t *testing.T) []rulefmt.Rule {
	t.Helper()
	return readRules(t, alertsFile)
}

func readRules(t *testing.T, file string) []rulefmt.Rule {
	t.Helper()
	groups, errs := rulefmt.ParseFile(filepath.FromSlash(file), false, model.UTF8Validation, newParser(), slog.New(slog.DiscardHandler))
	require.Empty(t, errs)
	var out []rulefmt.Rule
	for _, g := range groups.Groups {
		out = append(out, g.Rules...)
	}
	return out
}

// metricNames returns the metrics that an expression selects, each with the label names in its
// matchers.
func metricNames(text string) (map[string][]string, error) {
	expr, err := newParser().ParseExpr(text)
	if err != nil {
		return nil, err
	}
	out := map[string][]string{}
	parser.Inspect(expr, func(node parser.Node, _ []parser.Node) error {
		v, ok := node.(*parser.VectorSelector)
		if !ok {
			return nil
		}
		if out[v.Name] == nil {
			out[v.Name] = []string{}
		}
		for _, m := range v.LabelMatchers {
			if m.Name != model.MetricNameLabel {
				out[v.Name] = append(out[v.Name], m.Name)
			}
		}
		return nil
	})
	return out, nil
}

// exposedMetrics maps each metric that the nodes expose to its label names.
type exposedMetrics map[string]map[string]bool

func (k exposedMetrics) add(ls labels.Labels) {
	name := ls.Get(model.MetricNameLabel)
	if k[name] == nil {
		k[name] = map[string]bool{}
	}
	ls.Range(func(l labels.Label) { k[name][l.Name] = true })
}

// check returns an error if the expression uses a metric or label that the nodes do not expose.
func (k exposedMetrics) check(text string) error {
	selected, err := metricNames(text)
	if err != nil {
		return err
	}
	for name, matched := range selected {
		if k[name] == nil {
			return fmt.Errorf("no metric %s", name)
		}
		for _, l := range matched {
			if !k[name][l] {
				return fmt.Errorf("%s has no label %s", name, l)
			}
		}
	}
	return nil
}

// TestDashboardIsComplete checks that every panel has a unique title, a description and a unit, and
// that no panels overlap or repeat a query.
func TestDashboardIsComplete(t *testing.T) {
	d := readDashboard(t)
	require.GreaterOrEqual(t, d.SchemaVersion, 39)
	ids, titles, places, exprs := map[int]bool{}, map[string]bool{}, map[[2]int]string{}, map[string]string{}
	rows := 0
	for _, p := range d.Panels {
		require.False(t, ids[p.ID], "duplicate ID in panel %q", p.Title)
		require.False(t, titles[p.Title], "duplicate title %q", p.Title)
		ids[p.ID], titles[p.Title] = true, true
		for x := p.GridPos.X; x < p.GridPos.X+p.GridPos.W; x++ {
			for y := p.GridPos.Y; y < p.GridPos.Y+p.GridPos.H; y++ {
				require.Empty(t, places[[2]int{x, y}], "panel %q overlaps another panel", p.Title)
				places[[2]int{x, y}] = p.Title
			}
		}
		if p.Type == "row" {
			rows++
			continue
		}
		require.NotEmpty(t, p.Description, p.Title)
		require.True(t, p.FieldConfig.Defaults.Unit != "" || len(p.FieldConfig.Defaults.Mappings) > 0, "panel %q has no unit", p.Title)
		require.NotEmpty(t, p.Targets, p.Title)
		for _, q := range p.Targets {
			require.NotEmpty(t, q.LegendFormat, p.Title)
			require.Empty(t, exprs[q.Expr], "panel %q repeats the query of another panel", p.Title)
			exprs[q.Expr] = p.Title
			require.NotContains(t, variables.Replace(q.Expr), "$", p.Title)
		}
	}
	require.GreaterOrEqual(t, rows, 7)
}

// TestAlertsAreComplete checks that every alert has a unique name, a severity, a summary and a
// description long enough to give advice.
func TestAlertsAreComplete(t *testing.T) {
	names := map[string]bool{}
	for _, r := range readAlerts(t) {
		require.NotEmpty(t, r.Alert)
		require.False(t, names[r.Alert], r.Alert)
		names[r.Alert] = true
		require.Contains(t, []string{"critical", "warning"}, r.Labels["severity"], r.Alert)
		require.NotEmpty(t, r.Annotations["summary"], r.Alert)
		require.Greater(t, len(r.Annotations["description"]), 80, r.Alert)
	}
	require.NotEmpty(t, names)
}

// TestDeadMansSwitchAlwaysFires checks that the alert fires on a server that has no data.
func TestDeadMansSwitchAlwaysFires(t *testing.T) {
	rules := readRules(t, switchFile)
	require.Len(t, rules, 1)
	require.Zero(t, rules[0].For)
	require.Len(t, evaluator(t, teststorage.New(t), time.Now())(rules[0].Expr), 1)
}

// TestDeadMansSwitchBeatsEveryMinute checks that the example routes set both intervals.
// Alertmanager repeats a notification at most once per group_interval, which defaults to five
// minutes.
func TestDeadMansSwitchBeatsEveryMinute(t *testing.T) {
	text, err := os.ReadFile("../../../deploy/compose/alertmanager/alertmanager.yml")
	require.NoError(t, err)
	advice, err := os.ReadFile(switchFile)
	require.NoError(t, err)
	_, example, ok := strings.Cut(string(advice), "#\n#   route:\n")
	require.True(t, ok)
	example, _, _ = strings.Cut(example, "\ngroups:")
	for name, text := range map[string]string{
		"alertmanager.yml":     string(text),
		"dead-mans-switch.yml": "route:\n" + strings.ReplaceAll("\n"+example, "\n#   ", "\n"),
	} {
		var c struct {
			Route struct {
				Routes []struct {
					Matchers       []string
					GroupInterval  model.Duration `json:"group_interval"`
					RepeatInterval model.Duration `json:"repeat_interval"`
				}
			}
		}
		require.NoError(t, yaml.Unmarshal([]byte(text), &c), name)
		require.Len(t, c.Route.Routes, 1, name)
		r := c.Route.Routes[0]
		require.Contains(t, r.Matchers[0], "DeucalionDeadMansSwitch", name)
		for _, d := range []model.Duration{r.GroupInterval, r.RepeatInterval} {
			require.Positive(t, d, name)
			require.LessOrEqual(t, time.Duration(d), time.Minute, name)
		}
	}
}
