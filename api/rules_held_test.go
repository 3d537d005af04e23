// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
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
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

func TestRulesListMarksHeldRules(t *testing.T) {
	file := filepath.Join(t.TempDir(), "r.yml")
	content := "groups: [{name: g, rules: [{record: a, expr: x}, {record: a, expr: z}, {alert: B, expr: 'x > 1'}]}]"
	require.NoError(t, os.WriteFile(file, []byte(content), 0o644))
	manager := rules.NewManager(&rules.ManagerOptions{Logger: slog.New(slog.DiscardHandler)})
	loaded, errs := manager.LoadGroups(time.Minute, labels.EmptyLabels(), "", nil, false, file)
	require.Empty(t, errs)
	ruler := &fakeRuler{groups: []*rules.Group{loaded[rules.GroupKey(file, "g")]}, awaiting: 1}
	i := newInstance(t, func(c *api.Config) { c.Ruler = ruler })
	plain := i.get("/api/v1/rules").text
	require.Contains(t, plain, `"warnings"`)

	ruler.held = map[rulestore.HeldRule]rulestore.Hold{
		{File: file, Group: "g", Name: "a", Query: "x"}:     rulestore.FullyHeld,
		{File: file, Group: "g", Name: "B", Query: "x > 1"}: rulestore.FullyHeld,
	}
	want := strings.Replace(plain, `"type":"recording"`, `"type":"recording","held":"full"`, 1)
	want = strings.Replace(want, `"type":"alerting"`, `"type":"alerting","held":"full"`, 1)
	require.JSONEq(t, want, i.get("/api/v1/rules").text)
	require.Contains(t, i.get("/api/v1/rules?group_limit=x").text, `"errorType":"bad_data"`)
	require.Contains(t, i.get("/api/v1/openapi.yaml").text, "held: {type: string")
}
