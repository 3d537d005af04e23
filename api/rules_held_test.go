// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/internal/rules/rulegroups"
)

// holdingRuler reports held rules, and a group that awaits its evaluation.
type holdingRuler struct {
	fakeRuler
	held map[rulegroups.HeldRule]rulegroups.Hold
}

func (r *holdingRuler) Evaluation(context.Context) (rulegroups.Evaluation, error) { return r, nil }
func (*holdingRuler) StoredGroups() []rulegroups.Status                           { return nil }
func (*holdingRuler) AwaitingEvaluation() int                                     { return 1 }
func (r *holdingRuler) HeldRules() map[rulegroups.HeldRule]rulegroups.Hold        { return r.held }

func TestRulesListMarksHeldRules(t *testing.T) {
	file := filepath.Join(t.TempDir(), "r.yml")
	content := "groups: [{name: g, rules: [{record: a, expr: x}, {record: a, expr: z}, {alert: B, expr: 'x > 1'}]}]"
	require.NoError(t, os.WriteFile(file, []byte(content), 0o644))
	manager := rules.NewManager(&rules.ManagerOptions{Logger: slog.New(slog.DiscardHandler)})
	loaded, errs := manager.LoadGroups(time.Minute, labels.EmptyLabels(), "", nil, false, file)
	require.Empty(t, errs)
	ruler := &holdingRuler{fakeRuler: fakeRuler{groups: []*rules.Group{loaded[rules.GroupKey(file, "g")]}}}
	i := newInstance(t, func(c *api.Config) { c.Ruler = ruler })
	plain := i.get("/api/v1/rules").text
	require.Contains(t, plain, `"warnings"`)

	ruler.held = map[rulegroups.HeldRule]rulegroups.Hold{
		{File: file, Group: "g", Name: "a", Query: "x"}:     rulegroups.FullyHeld,
		{File: file, Group: "g", Name: "B", Query: "x > 1"}: rulegroups.FullyHeld,
	}
	want := strings.Replace(plain, `"type":"recording"`, `"type":"recording","held":"full"`, 1)
	want = strings.Replace(want, `"type":"alerting"`, `"type":"alerting","held":"full"`, 1)
	require.JSONEq(t, want, i.get("/api/v1/rules").text)
	require.Contains(t, i.get("/api/v1/rules?group_limit=x").text, `"errorType":"bad_data"`)
	require.Contains(t, i.get("/api/v1/openapi.yaml").text, "held: {type: string")
}
