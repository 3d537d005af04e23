// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"
)

// An alert that is added to the map is continued by the next evaluation, not replaced.
func TestUpdateAlerts(t *testing.T) {
	none := labels.EmptyLabels()
	rule := rules.NewAlertingRule("Down", &parser.NumberLiteral{}, time.Minute, 0, none, none, none, "", true, slog.New(slog.DiscardHandler))
	activeAt := time.Unix(1000, 0)
	alert := &rules.Alert{State: rules.StatePending, Labels: labels.FromStrings("alertname", "Down", "job", "a"), ActiveAt: activeAt}
	require.NoError(t, UpdateAlerts(rule, func(active map[uint64]*rules.Alert) { active[alert.Labels.Hash()] = alert }))

	query := func(context.Context, string, time.Time) (promql.Vector, error) {
		return promql.Vector{{Metric: labels.FromStrings("job", "a"), F: 1}}, nil
	}
	_, err := rule.Eval(t.Context(), 0, activeAt.Add(time.Hour), query, nil, 0)
	require.NoError(t, err)
	alerts := rule.ActiveAlerts()
	require.Len(t, alerts, 1)
	require.Equal(t, activeAt, alerts[0].ActiveAt)
	require.Equal(t, rules.StateFiring, alerts[0].State)
}
