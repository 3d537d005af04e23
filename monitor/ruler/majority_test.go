// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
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

	"github.com/deucaliondb/deucalion/internal/health"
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

// votesOf returns the votes as the first voter sees them. Each character of hashes is the hash of
// one voter, or "-" for a voter that reports none.
func votesOf(hashes string) (*ruleVotes, *fakeCluster) {
	c := newFakeCluster(strings.Split("12345"[:len(hashes)], "")...)
	for i, hash := range hashes {
		if hash != '-' {
			c.nodes[i].setRulesHash(string(hash))
		}
	}
	return &ruleVotes{peers: c.nodes[0], attr: rulesAttr, own: hashes[:1]}, c
}

func TestRulesDifferOnlyFromAMajority(t *testing.T) {
	for hashes, want := range map[string]health.State{
		"a": health.Healthy, "aab": health.Healthy, "aa-": health.Healthy, "abb": health.Degraded, "aabbb": health.Degraded,
		"ab": health.Unknown, "abc": health.Unknown, "ab-": health.Unknown, "a--": health.Unknown, "abbc-": health.Unknown,
	} {
		votes, _ := votesOf(hashes)
		require.Equal(t, want, votes.count().health().State, hashes)
	}
}

func TestAlertRelabelingDiffers(t *testing.T) {
	const (
		plain  = "alertmanagers: [{static_configs: [{targets: [a]}]}]"
		other  = "alertmanagers: [{static_configs: [{targets: [b]}], authorization: {credentials: b}}]"
		global = "alert_relabel_configs: [{action: drop}], " + plain
		entry  = "alertmanagers: [{alert_relabel_configs: [{action: drop, regex: '(.*)'}]}]"
		third  = "alert_relabel_configs: [{action: keep}], " + plain
	)
	for sections, differs := range map[[3]string]bool{
		{global, plain, other}: true, {entry, plain, plain}: true, {plain, global, entry}: true,
		{other, plain, plain}: false, {global, plain, third}: false, {global, plain, ""}: false, {"", global, global}: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster("1", "2", "3")
			var rulers []*Ruler
			for i, section := range sections {
				conf, err := config.Load("alerting: {"+section+"}", slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				r := &Ruler{logger: slog.New(slog.DiscardHandler)}
				r.votes.publish(c.nodes[i], rulesAttr)
				r.votes.setOwnHash("a")
				r.relabelVotes.publish(c.nodes[i], alertRelabelingAttr)
				r.relabelVotes.setOwnHash(hashAlertRelabeling(conf.AlertingConfig))
				rulers = append(rulers, r)
			}
			require.Equal(t, differs, strings.Contains(rulers[0].checkRules().Detail, "alert_relabel_configs"), sections)
			require.Equal(t, health.Healthy, rulers[1].checkRules().State, sections)
			start := time.Now()
			rulers[0].awaitMajority(t.Context())
			require.Equal(t, differs, time.Since(start) == transferWait, sections)
		})
	}
}

// The last hash of a voter that has failed still outvotes a leader, but does not let one delete state.
func TestVoteOfAFailedNode(t *testing.T) {
	votes, c := votesOf("abb")
	votes.count()
	c.update(func() { c.nodes[1].down = true })
	require.True(t, votes.count().outvoted())

	votes, c = votesOf("aab")
	require.True(t, votes.count().confirms("a"))
	c.update(func() { c.nodes[1].stale = true })
	require.False(t, votes.count().confirms("a"))
}

func TestReloadedLeaderKeepsPreviousRules(t *testing.T) {
	// The leader has loaded the rules n and evaluates the rules o.
	for hashes, want := range map[string]bool{
		"n": false, "no": true, "nn": false, "noo": true, "nno": false, "nxo": true, "nxy": false, "n--": false, "nnooo": true,
	} {
		votes, _ := votesOf(hashes)
		require.Equal(t, want, votes.count().prefers("o"), hashes)
	}
}

func TestNewLeaderWaitsIfOutvoted(t *testing.T) {
	for hashes, want := range map[string]time.Duration{"a": 0, "aab": 0, "abc": voteWait, "abb": transferWait} {
		synctest.Test(t, func(t *testing.T) {
			votes, _ := votesOf(hashes)
			r := &Ruler{logger: slog.New(slog.DiscardHandler), votes: ruleVotes{peers: votes.peers, attr: rulesAttr, own: votes.own}}
			start := time.Now()
			r.awaitMajority(WithoutQuorum(t.Context()))
			require.Zero(t, time.Since(start), "island mode")
			r.awaitMajority(t.Context())
			require.Equal(t, want, time.Since(start), hashes)
		})
	}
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
	s.ruler.opts.Peers = c.nodes[0]
	s.ruler.votes.publish(c.nodes[0], rulesAttr)
	s.ruler.votes.setOwnHash(s.config.hash)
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
			require.True(t, s.ruler.applyDeferred(s.leader), "the term must restart to restore the alert")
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
	require.False(t, s.ruler.applyDeferred(s.leader))
	require.Len(t, s.alerts(), 1)

	c.nodes[2].setRulesHash(s.config.hash)
	require.False(t, s.ruler.applyDeferred(s.leader))
	require.Empty(t, s.leader.rules.AlertingRules())
}
