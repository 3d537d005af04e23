// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/settings"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const (
	shortRule = "rules: [{match: m, retention: 2d}]"
	longRule  = "rules: [{match: m, retention: 20d}]"
)

// withPolicy returns the vote of a node with a retention time of 10 days and a policy file.
func (c *fakeCluster) withPolicy(text string) settings.RetentionVote {
	p, err := expiry.Parse([]byte(text))
	require.NoError(c, err)
	p = p.WithDefault(10 * day)
	c.policies[p.Hash()] = p
	v := voter(p.Extend(10*day), 0)
	v.Retention.Policy = cmp.Or(p.Hash(), expiry.NoRules)
	return v
}

func (c *fakeCluster) fetchPolicy(_ context.Context, hash string) (expiry.Policy, error) {
	if p, ok := c.policies[hash]; ok {
		return p, nil
	}
	return nil, errors.New("unreachable")
}

// requireOldest checks the age, at the start of the test, of the oldest sample that queries return.
func (c *fakeCluster) requireOldest(age time.Duration, why string) {
	c.Helper()
	q, err := c.f.ExactQueryable().Querier(c.ago(100*day), c.ago(-100*day))
	require.NoError(c, err)
	defer q.Close()
	set := q.Select(c.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	require.True(c, set.Next(), why)
	it := set.At().Iterator(nil)
	it.Next()
	require.Equal(c, formatCutoff(c.ago(age)), formatCutoff(it.AtT()), why)
}

func TestPolicyNeedsAMajority(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(9*day, 0)
		short, plain := c.withPolicy(shortRule), voter(10*day, 0)
		for why, v := range map[string]votes{
			"one node has the policy":   {short, plain, plain},
			"the second node is absent": {short, absent, plain},
			"the nodes have three":      {short, c.withPolicy("rules: [{match: m, retention: 3d}]"), c.withPolicy("rules: [{match: m, retention: 4d}]")},
		} {
			c.votes = v
			c.run(time.Minute)
			c.requireOldest(9*day, why)
		}
		require.Empty(t, c.f.RetentionPolicy())

		c.votes = votes{plain, short, short}
		clear(c.policies)
		require.Error(t, c.leader.updateCutoff(c.Context()), "the leader cannot fetch the policy")
		c.requireOldest(9*day, "the policy is unknown")
		c.withPolicy(shortRule)
		c.run(0)
		c.requireOldest(2*day, "a majority without the leader has the policy")
	})
}

func TestPolicyPausesWithoutAMajority(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(9*day, -5*time.Hour) // Samples from the future must not expire anything.
		short := c.withPolicy(shortRule)
		c.votes = three(short)
		c.run(time.Hour)
		c.requireOldest(2*day-time.Hour, "the cutoff follows the clock")
		require.InDelta(t, 60, c.entries[entry.KindRetention], 2)

		c.votes = votes{short, absent, c.withPolicy(longRule)}
		c.elect()
		c.run(2 * time.Hour)
		c.requireOldest(2*day-time.Hour, "no majority")

		c.votes = three(voter(10*day, 0))
		c.run(time.Hour)
		require.Empty(t, c.f.RetentionPolicy(), "removing the flag removes a policy that only shortens")
		c.requireOldest(9*day, "the policy was removed within its undo window")
	})
}

// warningsOf returns the warnings that the leader logs when it sees the votes.
func (c *fakeCluster) warningsOf(v votes) string {
	var log strings.Builder
	c.leader.logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
	c.votes = v
	c.run(time.Minute)
	return log.String()
}

func TestTruncatedPolicyFileIsLogged(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(9*day, 0)
		const head, tail = "rules:\n- {match: a, retention: 20d}\n", "- {match: m, retention: 3y}\n"
		require.Empty(t, c.warningsOf(three(c.withPolicy(head+tail))), "the rules only extend retention")
		log := c.warningsOf(three(c.withPolicy(head)))
		require.Equal(t, 1, strings.Count(log, `changes="removed {__name__=\"m\"} (3y)"`), log)
	})
}

func TestPauseIsLoggedWithItsCause(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(9*day, 0)
		short := c.withPolicy(shortRule)
		c.warningsOf(three(short))
		log := c.warningsOf(votes{short, absent, absent})
		require.Contains(t, log, "no quorum")
		require.NotContains(t, log, "policy-file")
		c.warningsOf(three(short))
		require.Contains(t, c.warningsOf(votes{short, absent, c.withPolicy(longRule)}), "the same --storage.retention.policy-file")
	})
}

func TestForgottenFlagDropsNothing(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(25*day, 0)
		c.votes = three(c.withPolicy(longRule))
		c.run(0)
		c.requireOldest(20*day, "the rule is longer than the retention time")

		for _, v := range []votes{
			three(voter(10*day, 0)),
			{voter(10*day, 0), c.withPolicy(shortRule), c.withPolicy("rules: []")},
		} {
			c.votes = v
			c.elect()
			c.run(time.Minute)
			c.requireOldest(20*day, "no other policy has a majority")
		}
		c.votes = three(c.withPolicy("rules: []"))
		c.run(0)
		c.requireOldest(10*day, "a file without rules removes the policy")
	})
}

func TestPolicyAndWrongClocks(t *testing.T) {
	simulate(t, func(c *fakeCluster) {
		c.write(9*day, -3*day)
		c.votes, c.skew = three(c.withPolicy(shortRule)), 3*day
		c.run(0)
		c.requireOldest(2*day, "one clock is ahead")

		// All clocks were ahead, and have been corrected.
		ahead := c.f.RetentionPolicy().At(c.ago(-3 * day))
		_, err := c.Propose(c.Context(), entry.EncodeExpiry(entry.Expiry{Policy: ahead}))
		require.NoError(t, err)
		c.skew = 0
		c.run(0)
		require.Equal(t, c.ago(2*day), c.f.RetentionPolicy()[0].Cutoff, "new samples must be visible again")
	})
}
