// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

func TestMatchStateKeys(t *testing.T) {
	type m = map[string]string
	// Each group has one rule, and each key has the series of at most one.
	for name, c := range map[string]struct{ groups, keys, want m }{
		"other path":        {m{"b;g": "x"}, m{"a;g": "", "b;h": "x"}, m{"b;g": "a;g"}},
		"same paths":        {m{"a;g": "x", "b;g": "x"}, m{"a;g": "", "b;g": "x"}, m{"a;g": "a;g", "b;g": "b;g"}},
		"added namesake":    {m{"a;g": "x", "b;g": "x"}, m{"b;g": "x"}, m{"b;g": "b;g"}},
		"removed namesake":  {m{"b;g": "x"}, m{"a;g": "x", "b;g": ""}, m{"b;g": "b;g"}},
		"other directories": {m{"1/a;g": "x", "2/b;g": "x"}, m{"4/a;g": "x", "3/b;g": "x"}, m{"1/a;g": "4/a;g", "2/b;g": "3/b;g"}},
		"other file names":  {m{"a;g": "x", "b;g": "y"}, m{"c;g": "y", "d;g": ""}, m{"a;g": "d;g", "b;g": "c;g"}},
		"reused path":       {m{"a;g": "y", "b;g": "x"}, m{"a;g": "x", "+a;g": "y"}, m{"a;g": "+a;g", "b;g": "a;g"}},
	} {
		groups := map[string]rulefmt.RuleGroup{}
		for group, rule := range c.groups {
			groups[group] = rulefmt.RuleGroup{Name: "g", Rules: []rulefmt.Rule{{Record: rule}}}
		}
		var keys []string
		recorded := map[string]map[string]bool{}
		for key, rule := range c.keys {
			keys = append(keys, key)
			if rule != "" {
				recorded[key] = map[string]bool{rule: true}
			}
		}
		require.Equal(t, c.want, matchStateKeys(groups, keys, func(key string) map[string]bool { return recorded[key] }), name)
	}
}

// The group keeps its key, so that the states of islands can be merged, and it ends the pending
// series that it has written under the former path.
func TestMovedGroupKeepsItsState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const group = "groups: [{name: g, interval: 1m, rules: [{alert: A, expr: vector(1), for: 1ms}]}]"
		s := newFailoverHarness(t, group)
		// The group's offset depends on its path, and its commit can wait a second for the beat.
		time.Sleep(time.Minute + time.Second)
		synctest.Wait()
		keys := storedAlerts.IDs(s.fsm)
		require.NotEmpty(t, keys)
		s.file = filepath.Join(t.TempDir(), "moved.yml")
		s.configure(group)
		require.NoError(t, s.ruler.applyToTerm(s.leader, s.config))
		require.Len(t, s.leader.restart, 1)
		s.failOver()
		time.Sleep(time.Minute + time.Second)
		require.Equal(t, []string{`{__name__="ALERTS", alertname="A", alertstate="firing"}`}, s.query("ALERTS", time.Now()))
		require.Equal(t, keys, storedAlerts.IDs(s.fsm))
		require.Len(t, kv.Rules.Snapshot(s.fsm), 2)
	})
}
