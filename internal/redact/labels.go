// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package redact

import (
	"encoding/json"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
)

// Labels returns the labels of a target as Targets shows them.
func Labels(ls labels.Labels) (shown labels.Labels) {
	text, _ := json.Marshal(ls)                  // Encoding strings never fails.
	_ = json.Unmarshal(TargetList(text), &shown) // Redaction keeps JSON valid.
	return shown
}

// HasMask reports whether any of the labels looks redacted.
func HasMask(ls labels.Labels) (found bool) {
	ls.Range(func(l labels.Label) { found = found || strings.Contains(l.Value, mask) })
	return found
}

// IsRedactionOf reports whether shown equals Labels(actual). It is fast if they differ in public values.
func IsRedactionOf(shown, actual labels.Labels) bool {
	similar := true
	shown.Range(func(l labels.Label) {
		similar = similar && (strings.Contains(l.Value, mask) || actual.Get(l.Name) == l.Value)
	})
	return similar && labels.Equal(shown, Labels(actual))
}

// Target follows the secrets in the labels of a target through relabeling rules, which may copy them
// to labels with any name.
type Target struct{ actual, shown labels.Labels }

// NewTarget returns a target with the given discovered labels.
func NewTarget(actual labels.Labels) *Target { return &Target{actual, Labels(actual)} }

// Shown returns the current labels without secrets.
func (t *Target) Shown() labels.Labels { return t.shown }

// Relabel applies a rule, and reports whether it keeps the target. It also applies the rule to the
// shown labels, because a value that comes out the same there cannot hold a secret.
func (t *Target) Relabel(rule *relabel.Config) (keep bool) {
	actual, public := labels.NewBuilder(t.actual), labels.NewBuilder(t.shown)
	if !relabel.ProcessBuilder(actual, rule) {
		return false
	}
	relabel.ProcessBuilder(public, rule)
	copiesNothing := rule.Action == relabel.HashMod || rule.Action == relabel.Replace && !strings.Contains(rule.Replacement, "$")
	shown := labels.NewBuilder(labels.EmptyLabels())
	actual.Range(func(l labels.Label) {
		switch publicValue := public.Get(l.Name); {
		case l.Value == t.actual.Get(l.Name):
			shown.Set(l.Name, t.shown.Get(l.Name))
		case l.Value == publicValue, copiesNothing:
			shown.Set(l.Name, l.Value)
		case strings.Contains(publicValue, mask):
			shown.Set(l.Name, publicValue)
		default:
			shown.Set(l.Name, mask)
		}
	})
	t.actual, t.shown = actual.Labels(), Labels(shown.Labels())
	return true
}
