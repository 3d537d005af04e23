// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"
)

const allMetrics = "a-b go_x go_y up"

// oneJob is a state in which each of allMetrics has one series, with job="j".
type oneJob struct{ *fake }

func (oneJob) Querier(int64, int64) (storage.Querier, error) {
	return oneJobQuerier{storage.NoopQuerier()}, nil
}

type oneJobQuerier struct{ storage.Querier }

func (oneJobQuerier) LabelValues(_ context.Context, _ string, _ *storage.LabelHints, ms ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return slices.DeleteFunc(strings.Fields(allMetrics), func(name string) bool {
		return !labels.Selector(ms).Matches(labels.FromStrings("__name__", name, "job", "j"))
	}), nil, nil
}

func newOneJobTracker() *Tracker { return New(Options{State: oneJob{newFake()}}) }

func usedMetrics(t *testing.T, tracker *Tracker, loaded ...rules.Rule) string {
	uses, err := tracker.Recent(t.Context(), loaded)
	require.NoError(t, err)
	return strings.Join(slices.DeleteFunc(strings.Fields(allMetrics), func(name string) bool { return uses[name] == 0 }), " ")
}

func mustParse(t *testing.T, text string) parser.Expr {
	expr, err := parser.NewParser(parser.Options{EnableExperimentalFunctions: true}).ParseExpr(text)
	require.NoError(t, err)
	return expr
}

func TestCountingAndBrowsingAreNotUse(t *testing.T) {
	type used struct{ adHoc, saved string }
	for want, queries := range map[used][]string{
		{"", ""}: {
			`count({job="j"})`,
			`topk(10, count by (__name__) ({__name__=~".+"}))`,
			`sort_desc(count without (instance) (({__name__=~"..*"} @ 1))) > 100`,
			`group by (__name__) ({__name__!=""}) unless (group by (__name__) ({__name__!=""} offset 1h))`,
			`count({job="j"} unless {job="j"} offset 1h)`,
			`count(sum by (__name__) ({job="j", __name__!~"go_.*"}))`,
			`count by (__name__) (last_over_time({job="j"}[1h]))`,
			`count by (prefix) (label_replace({job="j"}, "prefix", "$1", "__name__", "(.*?)_.*"))`,
			`sum(count_over_time({job="j"}[1h])) / scalar(count({job="j"}))`,
			`sum(present_over_time({job="j"}[1h]))`,
			`max_over_time(count({job="j"})[1h:])`,
		},
		{"", "go_x go_y"}: {
			`count by (__name__) ({__name__=~"go_.*"})`,
			`sum(rate(go_x{__ignore_usage__="", }[5m])) / avg({"go_y", __ignore_usage__=""})`,
		},
		{"up", "go_x up"}:                {`go_x{__ignore_usage__=""} / up`},
		{"up", "up"}:                     {`count(up)`, `group({__name__=~"up|down"})`, `count({job="j"}) / sum(up)`},
		{"go_x go_y up", "go_x go_y up"}: {`up * on (job) group_left (v) group by (job, v) ({__name__=~"go_.*"})`},
		{allMetrics, allMetrics}: {
			`sum by (__name__) ({job="j"})`,
			`count({job="j"} > 0)`,
			`count(0 == rate({job="j"}[5m]))`,
			`count(up and sum({job="j"}) > 1)`,
			`group by (__name__) (topk(1, {job="j"}))`,
			`group by (__name__) (bottomk(1, {job="j"}))`,
			`count(count_values("v", {job="j"}))`,
			`count(limitk(scalar({job="j"}), up))`,
			`count_over_time(({job="j"} == 0)[1h:])`,
			`count({job="j"}) / sum({job="j"})`,
			`absent({job="j"})`,
		},
	} {
		for _, query := range queries {
			expr := mustParse(t, query)
			usedIn := func(ctx context.Context) string {
				tracker := newOneJobTracker()
				tracker.recordQuery(&parser.EvalStmt{Expr: expr}, nil, isSaved(ctx))
				return usedMetrics(t, tracker)
			}
			rule := rules.NewRecordingRule("r", expr, labels.EmptyLabels())
			require.Equal(t, want.adHoc, usedIn(t.Context()), query)
			require.Equal(t, want.saved, usedIn(WithSaved(t.Context())), query)
			require.Equal(t, want.saved, usedIn(rules.NewOriginContext(t.Context(), rules.NewRuleDetail(rule))), query)
			require.Equal(t, want.saved, usedMetrics(t, newOneJobTracker(), rule), query)
		}
	}
}

func TestRemoteCountsAndPreviews(t *testing.T) {
	for _, c := range []struct{ function, selector, want string }{
		{"count", `{job="j"}`, ""},
		{"count", `up`, "up"},
		{"count_values", `{job="j"}`, allMetrics},
		{"", `{job="j"}`, allMetrics},
		{"avg", `up{__ignore_usage__=""}`, ""},
	} {
		tracker := newOneJobTracker()
		tracker.RecordSelect(0, &storage.SelectHints{Func: c.function}, parser.ExtractSelectors(mustParse(t, c.selector))[0])
		require.Equal(t, c.want, usedMetrics(t, tracker), c)
	}
}

func TestTemplatesOfInactiveAlerts(t *testing.T) {
	for want, templates := range map[string][]string{
		"go_x go_y": {
			`{{ query "{__name__=~\"go_.*\"}" }}`,
			"{{ range query `sum({__name__=~\"go_(x|y)\"})` }}{{ .Value }}{{ end }}",
			`{{ with printf "{__name__=~'go_.+',instance='%s'}" $labels.instance | query }}{{ . | first | value }}{{ end }}`,
			`{{ with printf "{__name__=~%q, %s}" "go_.*" $labels.more }}{{ query . }}{{ end }}`,
			`{{ $q := print "go_" $labels.kind }}{{ if $value }}{{ else }}{{ (query $q | first).Value }}{{ end }}`,
			`{{ printf "rate({__name__=~'go_.{1}'}[%dm])" $value | query }}`,
			`{{ define "t" }}{{ query "{__name__=~'go_.*'}" }}{{ end }}{{ template "t" }}`,
		},
		"a-b":      {`{{ query "{'a-b'}" }}`},
		"up":       {`{{ printf "up{job='%s'} > %f" $labels.job $value | query }}`},
		allMetrics: {`{{ query "{job='j'}" }}`, `{{ printf "{job='%s',a!='%s'}" $labels.job $labels.a | query }}`},
		"": {
			`{{ printf "topk(3, count by (__name__) ({job='%s'}))" $labels.job | query }}`,
			`Slow query: {{ graphLink "{job='j'}" }}`,
			`{{ query`,
			`{{ $q := "x" }}` + strings.Repeat(`{{ $q = print $q $q }}`, 64) + `{{ query "1" }}`,
		},
	} {
		for _, text := range templates {
			none := labels.EmptyLabels()
			alert := rules.NewAlertingRule("A", mustParse(t, "other"), 0, 0, none, labels.FromStrings("summary", text), none, "", true, slog.New(slog.DiscardHandler))
			require.Equal(t, want, usedMetrics(t, newOneJobTracker(), alert), text)
		}
	}
}
