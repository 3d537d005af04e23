// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rulestore

import (
	"github.com/deucaliondb/deucalion/query/syntax"
)

// Expand adds the expressions and templates of rules to e.
func Expand(e *syntax.Expansion, groups ...Group) {
	for _, group := range groups {
		for _, rule := range group.Rules {
			e.AddQuery(rule.Expr)
			for _, text := range rule.Labels {
				e.AddTemplate(text)
			}
			for _, text := range rule.Annotations {
				e.AddTemplate(text)
			}
		}
	}
}
