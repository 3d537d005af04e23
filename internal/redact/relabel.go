// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"regexp"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/relabel"
)

// literalText matches a part of a regular expression that may spell out a value.
var literalText = regexp.MustCompile(`\w\w`)

// isSecretLabel reports whether a target label sets a secret URL parameter.
func isSecretLabel(name string) bool {
	parameter, isParameter := strings.CutPrefix(name, model.ParamLabelPrefix)
	return isParameter && secretName.MatchString(parameter)
}

// IsSecretReplacement reports whether a relabeling rule sets a secret URL parameter to a value that
// the rule itself holds.
func IsSecretReplacement(targetLabel, replacement string) bool {
	return isSecretLabel(targetLabel) && replacement != "" && !strings.HasPrefix(replacement, "$")
}

// IsSecretRegex reports whether a relabeling rule compares a secret URL parameter with a value that
// the rule itself holds.
func IsSecretRegex[Name ~string](sourceLabels []Name, regex string) bool {
	readsSecret := slices.ContainsFunc(sourceLabels, func(name Name) bool { return isSecretLabel(string(name)) })
	return readsSecret && literalText.MatchString(regex)
}

// Rule returns a copy of a relabeling rule without secrets.
func Rule(rule *relabel.Config) *relabel.Config {
	shown := *rule
	shown.Replacement = URLs(rule.Replacement)
	if IsSecretReplacement(rule.TargetLabel, rule.Replacement) {
		shown.Replacement = Secret
	}
	regex := rule.Regex.String()
	if IsSecretRegex(rule.SourceLabels, regex) || URLs(regex) != regex {
		shown.Regex = relabel.MustNewRegexp(Secret)
	}
	return &shown
}
