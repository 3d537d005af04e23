// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"log/slog"
	"math"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/rollout"
)

func TestRulesHashCoversOnlyContent(t *testing.T) {
	hash := func(global string, files ...string) string {
		dir, logger := t.TempDir(), slog.New(slog.DiscardHandler)
		for i, text := range files {
			require.NoError(t, os.WriteFile(filepath.Join(dir, string(rune('a'+i))), []byte(text), 0o644))
		}
		conf, err := config.Load("global: {"+global+"}\nrule_files: ['"+dir+"/*']", logger)
		require.NoError(t, err)
		loaded, err := loadConfig(conf, &url.URL{}, parser.NewParser(parser.Options{}), logger)
		require.NoError(t, err)
		return loaded.hash
	}
	const (
		g = "groups: [{name: g, rules: [{alert: A, expr: 'sum(up) > 0', for: 1m, labels: {a: b, c: d}, annotations: {e: f}}]}]"
		h = "groups: [{name: h, rules: [{record: r, expr: up}]}]"
	)
	want := hash("", g, h)
	require.Equal(t, want, hash("", h, "# Comment\n"+strings.NewReplacer("sum(up) > 0", "sum( up )>0", "1m", "60s", "a: b, c: d", "c: d, a: b").Replace(g)))
	for old, changed := range map[string]string{"> 0": "> 1", "1m": "2m", "c: d": "c: x", "e: f": "e: x", "name: g": "name: g, limit: 1"} {
		require.NotEqual(t, want, hash("", strings.Replace(g, old, changed, 1), h), changed)
	}
	require.NotEqual(t, want, hash("", g))
	require.NotEqual(t, want, hash("evaluation_interval: 5s", g, h))
}

// rulersOf returns a ruler for each configuration, and lets them agree. The rulers run nothing.
func rulersOf(configs ...*loadedConfig) (rulers []*Ruler, c *fakeCluster) {
	c = newFakeCluster(strings.Split("12345"[:len(configs)], "")...)
	for i, cfg := range configs {
		r := &Ruler{applyMu: make(channelMutex, 1), logger: slog.New(slog.DiscardHandler), agreement: c.nodes[i].Agreement()}
		r.config.Store(effectiveConfig(r.agreement.View(), cfg, nil))
		for _, section := range agreedSections {
			r.agreement.Set(section, rollout.Hashes{rollout.Whole: cfg.hashOf(section)})
		}
		rulers = append(rulers, r)
	}
	c.agreement.Sync(nil)
	return rulers, c
}

// withRules returns one configuration for each character of hashes.
func withRules(hashes string) (configs []*loadedConfig) {
	for _, hash := range hashes {
		configs = append(configs, &loadedConfig{ruleSet: ruleSet{hash: string(hash)}})
	}
	return configs
}

// waitOf returns how long r delays a term.
func waitOf(ctx context.Context, o TermOptions, r *Ruler) time.Duration {
	start := time.Now()
	r.awaitAgreed(ctx, o)
	return time.Since(start)
}

func TestRulesDifferOnlyFromAMajority(t *testing.T) {
	for hashes, want := range map[string]health.State{
		"a": health.Healthy, "aab": health.Healthy, "abb": health.Degraded, "aabbb": health.Degraded,
		"ab": health.Unknown, "abc": health.Unknown, "abbcd": health.Unknown,
	} {
		synctest.Test(t, func(t *testing.T) {
			rulers, _ := rulersOf(withRules(hashes)...)
			require.Equal(t, want, rulers[0].checkRules().State, hashes)
			require.Zero(t, waitOf(t.Context(), TermOptions{IslandMode: true}, rulers[0]), "island mode")
			require.Equal(t, map[health.State]time.Duration{health.Degraded: transferWait}[want], waitOf(t.Context(), TermOptions{}, rulers[0]), hashes)
		})
	}
}

const (
	plainAlerting   = "alertmanagers: [{static_configs: [{targets: [a]}]}]"
	droppedAlerting = "alert_relabel_configs: [{action: drop}], " + plainAlerting
)

func withAlerting(t *testing.T, section string) *loadedConfig {
	conf, err := config.Load("alerting: {"+section+"}", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	cfg, err := loadConfig(conf, &url.URL{}, parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	return cfg
}

func TestAlertRelabelingDiffers(t *testing.T) {
	const (
		plain, global = plainAlerting, droppedAlerting
		other         = "alertmanagers: [{static_configs: [{targets: [b]}], authorization: {credentials: b}}]"
		entry         = "alertmanagers: [{alert_relabel_configs: [{action: drop, regex: '(.*)'}]}]"
		third         = "alert_relabel_configs: [{action: keep}], " + plain
	)
	for sections, differs := range map[[3]string]bool{
		{global, plain, other}: true, {entry, plain, plain}: true, {plain, global, entry}: true,
		{other, plain, plain}: false, {global, plain, third}: false, {global, plain, ""}: false, {"", global, global}: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			rulers, _ := rulersOf(withAlerting(t, sections[0]), withAlerting(t, sections[1]), withAlerting(t, sections[2]))
			require.Equal(t, differs, strings.Contains(rulers[0].checkRules().Detail, "alert_relabel_configs"), sections)
			require.Equal(t, health.Healthy, rulers[1].checkRules().State, sections)
			require.Equal(t, differs, waitOf(t.Context(), TermOptions{}, rulers[0]) == transferWait, sections)
		})
	}
}

func TestEarlyReloadKeepsAlertRelabeling(t *testing.T) {
	old, next := withAlerting(t, plainAlerting), withAlerting(t, droppedAlerting)
	rulers, _ := rulersOf(next, old, old)
	require.Empty(t, effectiveConfig(rulers[0].agreement.View(), next, old).conf.AlertingConfig.AlertRelabelConfigs)
	rulers, _ = rulersOf(next, next, old)
	require.Len(t, effectiveConfig(rulers[0].agreement.View(), next, old).conf.AlertingConfig.AlertRelabelConfigs, 1)
}

// A leader with other rules waits for as long as one live node has the agreed ones.
func TestVoteOfAFailedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rulers, c := rulersOf(withRules("abb")...)
		c.agreement.Sync(map[string]bool{"2": true})
		require.Equal(t, transferWait, waitOf(t.Context(), TermOptions{}, rulers[0]))
		c.agreement.Sync(map[string]bool{"2": true, "3": true})
		require.Zero(t, waitOf(t.Context(), TermOptions{}, rulers[0]))
	})
}

const (
	pendingRule = "  - {alert: Pending, expr: vector(1), for: 10h}\n"
	otherRule   = "  - {record: other, expr: vector(1)}\n"
)

// newMajorityHarness returns a leader with two peers. All have loaded pendingRule and otherRule, and
// the alert is pending.
func newMajorityHarness(t *testing.T) (*failoverHarness, *fakeCluster) {
	s, c := newFailoverHarness(t, pendingRule+otherRule), newFakeCluster("n1", "n2", "n3")
	s.leader.stop()
	s.ruler.opts.Peers, s.ruler.peers = c.nodes[0].components(), c.nodes[0].components()
	s.ruler.stop() // The tests call releaseKept themselves.
	s.ruler.watching.Wait()
	s.ruler.agreement = c.nodes[0].Agreement()
	require.NoError(t, s.ruler.ApplyConfig(s.config.conf, &url.URL{}))
	for _, n := range c.nodes[1:] {
		n.setRulesHash(s.config.hash)
	}
	s.startLeader()
	s.evaluate("g", 0)
	require.Len(t, s.alerts(), 1)
	return s, c
}

// reload loads new rules while the leader is running.
func (s *failoverHarness) reload(content string) {
	s.configure(content)
	s.ruler.current.Store(s.leader)
	require.NoError(s.t, s.ruler.ApplyConfig(s.config.conf, &url.URL{}))
}

func TestMinorityLeaderErasesNothing(t *testing.T) {
	for name, rules := range map[string]string{"no groups": "groups: []", "a rule is missing": otherRule} {
		t.Run(name, func(t *testing.T) {
			s, c := newMajorityHarness(t)
			pending := describe(s.alerts())
			now, key := s.slot("g", 0), groupKey(s.group("g"))
			lead := func() {
				s.reload(rules)
				s.failOver()
				if rules == otherRule {
					s.evaluate("g", 1)
				}
			}
			cleanUp := func() {
				removedAt := map[string]removal{}
				require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now.Add(time.Minute)))
				require.NoError(t, s.leader.cleanUp(t.Context(), removedAt, now.Add(3*time.Hour)))
			}
			lead()
			cleanUp()
			require.Len(t, s.query("ALERTS", now.Add(2*time.Minute)), 1)
			owned := s.fsm.Owned(ownerName(key), math.MaxInt64)
			require.Len(t, owned, 3, "a series has been marked stale")

			s.reload(pendingRule + otherRule)
			require.Len(t, s.leader.restart, 1, "the term must restart to restore the alert")
			s.failOver()
			require.Equal(t, pending, describe(s.alerts()))

			lead()
			c.nodes[1].setRulesHash(s.config.hash)
			cleanUp()
			require.Empty(t, storedAlerts.IDs(s.fsm), "the majority has removed the rule")
		})
	}
}

func TestReloadOfTheLeaderWaitsForTheMajority(t *testing.T) {
	s, c := newMajorityHarness(t)
	s.reload(otherRule)
	require.NoError(t, s.ruler.releaseKept())
	require.Len(t, s.alerts(), 1)

	c.nodes[2].setRulesHash(s.config.hash)
	require.NoError(t, s.ruler.releaseKept())
	require.Empty(t, s.leader.rules.AlertingRules())
}

func TestReloadInIslandMode(t *testing.T) {
	s, _ := newMajorityHarness(t)
	s.ruler.agreement.SetSuspended(true)
	s.reload(otherRule)
	require.Empty(t, s.leader.rules.AlertingRules())
	require.False(t, s.leader.hasMajorityRules(), "the state of the removed alert must be kept")

	s.ruler.agreement.SetSuspended(false)
	require.Equal(t, rollout.Rules, s.ruler.lackedSection())
	require.False(t, s.ruler.checkRules().CanLead)
}
