// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"net/url"

	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

// restoreRuleGroups adds the stored rule groups of b to the target cluster. A group that the target
// already has is kept, because it is probably newer than the backup. This must run after the
// samples are imported, or alerts would fire for missing data.
func (t *restoreTarget) restoreRuleGroups(ctx context.Context, b *Backup) error {
	if len(b.RuleGroups) == 0 {
		return nil
	}
	for _, some := range SplitBatches(b.RuleGroups, jsonLimit, jsonSize) {
		err := t.node.Do(ctx, func() error {
			return client.PostJSON(ctx, t.node.api, "api/v1/admin/rule_groups/restore", rulestore.Change{Set: some})
		})
		if err != nil {
			return fmt.Errorf("restore rule groups (they need the feature flags of the old cluster; "+
				"--skip-rule-groups leaves them out): %w", err)
		}
	}
	h, err := t.node.readHistory(ctx, url.Values{"rule_groups": {"true"}, "partitions": {"false"}})
	if err != nil {
		return fmt.Errorf("read back the rule groups: %w", err)
	}
	stored := rulestore.ByID(h.RuleGroups)
	for _, g := range b.RuleGroups {
		switch got, ok := stored[g.ID]; {
		case !ok:
			return fmt.Errorf("%s is missing after the restore; restore again", g.ID)
		case !got.Equal(g):
			t.logger.Warn("Kept a rule group of the target cluster that differs from the backup; to replace it, delete it and restore again",
				"namespace", g.Namespace, "group", g.Name)
			t.report.result.KeptRuleGroups++
		default:
			t.report.result.RuleGroups++
		}
	}
	return nil
}
