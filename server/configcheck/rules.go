// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package configcheck

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/rules"

	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
	"github.com/deucaliondb/deucalion/storage"
)

// Rules returns the errors in the text of a rule file.
func (c Checker) Rules(path string, text []byte, scheme model.ValidationScheme) error {
	groups, errs := rulefmt.Parse(text, false, scheme, c.Parser, c.Logger.With("file", path))
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	if err := rulestore.CheckTemplateSizes(groups, storage.MaxLabelBytes); err != nil {
		return err
	}
	c.lintDuplicates(path, groups.Groups)
	return nil
}

// lintDuplicates finds the rules with the name and labels of an earlier rule in the same file. They
// are valid, because their expressions may return different series.
func (c Checker) lintDuplicates(path string, groups []rulefmt.RuleGroup) {
	firstPlace := map[string]string{}
	for _, group := range groups {
		for i, rule := range group.Rules {
			output := cmp.Or(rule.Alert, rule.Record) + rules.FromMaps(group.Labels, rule.Labels).String()
			place := fmt.Sprintf("rule %d of group %q", i+1, group.Name)
			first, seen := firstPlace[output]
			if !seen {
				firstPlace[output] = place
				continue
			}
			c.Lint("duplicate-rules", "rules", path, fmt.Sprintf(
				"duplicate rule %s: %s repeats %s; if both can return the same series, change a name or add a label", output, place, first))
		}
	}
}
