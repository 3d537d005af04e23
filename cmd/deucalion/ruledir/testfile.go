// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruledir

import (
	"slices"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// testFile has the top-level fields of a file for "promtool test rules".
type testFile struct {
	RuleFiles          []string         `yaml:"rule_files"`
	EvaluationInterval string           `yaml:"evaluation_interval"`
	GroupEvalOrder     []string         `yaml:"group_eval_order"`
	FuzzyCompare       bool             `yaml:"fuzzy_compare"`
	Tests              []map[string]any `yaml:"tests"`
}

// IsTestFile reports whether text is certainly a unit test. Neither the name of a file nor the lack
// of "groups" is enough, because a sync would then delete the groups of a mistyped rule file.
func IsTestFile(text []byte) bool {
	f, err := textfile.ParseYAML(text, textfile.DecodeYAML[testFile])
	if err != nil || f == nil || f.Tests == nil {
		return false
	}
	has := func(field string) bool {
		return slices.ContainsFunc(f.Tests, func(test map[string]any) bool { return test[field] != nil })
	}
	return !has("rules") && (len(f.RuleFiles) > 0 || has("alert_rule_test") || has("promql_expr_test"))
}
