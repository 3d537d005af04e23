// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/monitor/rules/rulestore"
)

const fileRule = "  - {record: from_file, expr: vector(1)}\n"

// store writes a stored group without validating it, and has the leader apply it. Empty rules
// delete the group.
func (s *failoverHarness) store(namespace, name, rules string) {
	g, err := rulestore.Parse(namespace, fmt.Appendf(nil, "{name: %s, rules: [%s]}", name, rules))
	require.NoError(s.t, err)
	var changes kv.Changes
	rulestore.Stored.Set(&changes, g.Key(), g)
	if rules == "" {
		rulestore.Stored.Delete(&changes, g.Key())
	}
	require.NoError(s.t, s.leader.put(s.t.Context(), changes))
	require.NoError(s.t, s.leader.update())
}

func TestEditingAStoredRuleKeepsTheOthers(t *testing.T) {
	s := newFailoverHarness(t, fileRule)
	const kept = "{alert: Kept, expr: vector(1), for: 10h}"
	s.store("ns", "edited", "{record: r, expr: vector(1)}, "+kept)
	s.store("ns", "untouched", "{record: u, expr: vector(1)}")
	s.evaluate("edited", 0)
	want, untouched, file := describe(s.alerts()), s.group("untouched"), s.group("g")
	require.Len(t, want, 1)

	s.store("ns", "edited", kept+", {record: r, expr: vector(2)}")
	require.Equal(t, want, describe(s.alerts()))
	require.Same(t, untouched, s.group("untouched"))
	require.Same(t, file, s.group("g"))

	s.configure("  - {record: reloaded, expr: vector(1)}\n")
	require.NoError(t, s.leader.apply(s.config))
	require.Same(t, untouched, s.group("untouched"))

	s.failOver()
	s.evaluate("edited", 1)
	require.Equal(t, want, describe(s.alerts()))
	require.Len(t, s.query("r == 2", s.slot("edited", 1)), 1)
}

func TestStoredGroupThatCannotBeLoaded(t *testing.T) {
	s := newFailoverHarness(t, fileRule)
	s.store("ns", "experimental", "{record: a, expr: 'limitk(1, up)'}")
	s.store("ns", "good", "{record: b, expr: up}")
	s.store(s.file, "g", "{record: c, expr: up}")
	s.failOver()
	require.Len(t, s.leader.rules.RuleGroups(), 2)
	require.Equal(t, "from_file", s.group("g").Rules()[0].Name())
	require.Equal(t, "ns", s.group("good").File())

	errs := map[string]string{}
	for _, status := range s.leader.sources.Load().stored {
		errs[status.Name] = status.Error
	}
	require.Contains(t, errs["experimental"], "experimental")
	require.Contains(t, errs["g"], "same file name and group name")
	s.ruler.config.Store(effectiveConfig(s.ruler.agreement.View(), s.config, nil))
	s.ruler.applyStored()
	require.Equal(t, 3.0, testutil.ToFloat64(s.ruler.metrics.stored))
	require.Equal(t, 2.0, testutil.ToFloat64(s.ruler.metrics.storedFailed))
	require.ErrorContains(t, s.ruler.ValidateStored(rulestore.Group{ID: rulestore.ID{Namespace: s.file}}), "path of a rule file")
}

func TestLeaderKeepsTheStateOfAGroupThatItCannotLoad(t *testing.T) {
	s := newFailoverHarness(t, fileRule)
	const pending = "{alert: Kept, expr: vector(1), for: 10h}"
	s.store("ns", "shared", pending)
	s.evaluate("shared", 0)
	want, now := describe(s.alerts()), s.slot("shared", 0)

	s.store("ns", "shared", pending+", {record: a, expr: 'limitk(1, up)'}")
	s.failOver()
	removedAt := map[string]removal{}
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now))
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now.Add(3*time.Hour)))

	s.store("ns", "shared", pending)
	s.failOver()
	s.evaluate("shared", 1)
	require.Equal(t, want, describe(s.alerts()))
}

// The nodes agree on stored groups even if they disagree on the rule files.
func TestStoredGroupIsCleanedUpWithoutMajorityRules(t *testing.T) {
	s := newFailoverHarness(t, fileRule)
	s.store("ns", "deleted", "{record: stored, expr: vector(1)}, {alert: A, expr: vector(1)}")
	s.evaluate("g", 0)
	s.evaluate("deleted", 0)
	slot := s.slot("deleted", 0)
	s.store("ns", "deleted", "")
	s.configure("groups: []")
	s.failOver()
	s.ruler.agreement.Set(rollout.Rules, nil) // No voter has reported a hash.
	require.False(t, s.leader.hasMajorityRules())

	removedAt, now := map[string]removal{}, slot.Add(time.Second)
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now))
	require.Len(t, s.query(`{__name__=~"stored|ALERTS"}`, now), 2)
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now.Add(2*time.Hour)))
	require.Empty(t, s.query(`{__name__=~"stored|ALERTS"}`, now))
	require.Empty(t, storedAlerts.IDs(s.fsm))
	require.Equal(t, []string{s.file + ";g"}, groupPositions.IDs(s.fsm))
}

func TestGroupThatIsDeletedTwiceBetweenCleanupsBecomesStale(t *testing.T) {
	s := newFailoverHarness(t, fileRule)
	evaluateAndDelete := func(i int) time.Time {
		s.store("ns", "brief", "{record: stored, expr: vector(1)}")
		s.evaluate("brief", i)
		slot := s.slot("brief", i)
		s.store("ns", "brief", "")
		return slot.Add(time.Second)
	}
	removedAt := map[string]removal{}
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, evaluateAndDelete(0)))
	now := evaluateAndDelete(2)
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now))
	require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now.Add(2*time.Hour)))
	require.Empty(t, s.query("stored", now))
}
