// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// numbered returns n rules, with # in rule replaced by their number.
func numbered(n int, rule string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "  - %s\n", strings.ReplaceAll(rule, "#", fmt.Sprint(i)))
	}
	return b.String()
}

// entriesOf evaluates the group named g at its n-th slot, and returns the number of new log entries.
func (s *failoverHarness) entriesOf(n int) int {
	before, _ := s.fsm.Applied()
	s.evaluate("g", n)
	after, _ := s.fsm.Applied()
	return int(after - before)
}

// stallSelects makes the next leader call wait before it selects the named metric.
func (s *failoverHarness) stallSelects(metric string, wait func()) {
	s.ruler.opts.Source = storage.QueryableFunc(func(mint, maxt int64) (storage.Querier, error) {
		q, err := s.fsm.Querier(mint, maxt)
		return stallingQuerier{q, metric, wait}, err
	})
}

type stallingQuerier struct {
	storage.Querier
	metric string
	wait   func()
}

func (q stallingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.SeriesSet {
	if ms[0].Value == q.metric {
		q.wait()
	}
	return q.Querier.Select(ctx, sorted, h, ms...)
}

func TestIndependentRulesShareOneEntry(t *testing.T) {
	for _, concurrent := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newFailoverHarness(t, numbered(50, "{record: r#, expr: x}")+numbered(50, "{record: r, expr: x, labels: {i: '#'}}")+
				numbered(50, "{alert: A#, expr: x > 0}")+numbered(50, `{alert: Empty#, expr: '{job="none"} or ALERTS{alertname="B"}'}`))
			if concurrent {
				s.configure(numbered(200, "{record: r#, expr: x}"))
			}
			s.ruler.opts.ConcurrentEvals, s.ruler.opts.MaxConcurrentEvals = concurrent, 4
			s.failOver()
			s.write("x", 0, 1)
			require.Equal(t, 1, s.entriesOf(0))
			require.Len(t, s.live(`{__name__=~"r.*|ALERTS.*"}`, 0), 200)
			require.Equal(t, 1, s.entriesOf(1), "stale markers")
			require.True(t, s.isStale("r7", 1))
			require.Equal(t, 1, s.entriesOf(2), "only the position")
		})
	}
}

func TestRulesReadEarlierResults(t *testing.T) {
	for _, reader := range []string{
		`expr: first`, `expr: '{of="first"}'`, `expr: '{__name__=~"fir.+"}'`, `expr: 'max_over_time(first[1s:1ms])'`,
		`expr: ALERTS`, `expr: 'ALERTS_FOR_STATE{alertname=~"F.*"}'`,
		`expr: vector(1), labels: {found: '{{ query "first" | len }}'}`,
	} {
		s := newFailoverHarness(t, `
  - {record: first, expr: vector(1), labels: {of: first}}
  - {alert: First, expr: vector(1)}
  - {alert: Reader, `+reader+"}\n")
		s.evaluate("g", 0)
		require.Len(t, s.live(`ALERTS{alertname="Reader",found=~"1|"}`, 0), 1, reader)
	}
}

func TestInfoReadsSeriesThatItDoesNotName(t *testing.T) {
	expr, err := parser.NewParser(parser.Options{EnableExperimentalFunctions: true}).ParseExpr("info(vector(1))")
	require.NoError(t, err)
	require.True(t, selectorsOf(expr)[0].Matches(labels.FromStrings("__name__", "target_info")))
}

func TestRejectionsAreReportedOnTheirRules(t *testing.T) {
	s := newFailoverHarness(t, numbered(2, "{record: same, expr: vector(#)}")+numbered(2, "{record: new#, expr: x}"))
	s.evaluate("g", 0)
	s.write("x", 1, 1)
	s.fsm.LimitSeries(fsm.SeriesLimit{Series: 2, Node: "n1"})
	s.evaluate("g", 1)
	for i, want := range []error{nil, storage.ErrDuplicateSampleForTimestamp, fsm.ErrTooManySeries, fsm.ErrTooManySeries} {
		require.ErrorIs(t, s.group("g").Rules()[i].LastError(), want, "rule %d", i)
	}
}

func TestFailedCommitIsReportedOnItsRules(t *testing.T) {
	s := newFailoverHarness(t, `
  - {record: gone, expr: x}
  - {alert: Firing, expr: vector(1)}
  - {record: empty, expr: none}
`)
	s.write("x", 0, 1)
	s.evaluate("g", 0)
	s.crashAfter(0)
	s.evaluate("g", 1)
	for i, want := range []rules.RuleHealth{rules.HealthBad, rules.HealthBad, rules.HealthGood} {
		require.Equal(t, want, s.group("g").Rules()[i].Health(), "rule %d", i)
	}
	require.EqualValues(t, 2, testnode.Sum(t, s.leader.metrics, "prometheus_rule_evaluation_failures_total"))
	s.failCommits(nil)
	s.evaluate("g", 2)
	require.True(t, s.isStale("gone", 2), "the lost marker is written again")
}

func TestLargeResultsAreNotSplit(t *testing.T) {
	s := newFailoverHarness(t, numbered(4, "{record: r#, expr: 'last_over_time(x[2h])'}"))
	for i := range 5000 {
		s.write(fmt.Sprintf(`x{i="%d"}`, i), 0, 1)
	}
	s.evaluate("g", 0)
	require.Equal(t, 4, s.entriesOf(1))
}

func TestLargeAlertsDoNotShareAnEntry(t *testing.T) {
	incompressible := make([]byte, maxSharedStateBytes/2)
	_, _ = rand.NewChaCha8([32]byte{}).Read(incompressible)
	s := newFailoverHarness(t, numbered(3, "{alert: A#, expr: vector(#), annotations: {text: "+hex.EncodeToString(incompressible)+"}}"))
	require.Equal(t, 3, s.entriesOf(0))
}

// An alert is stored and then sent while a later rule of its group is still running.
func TestAlertDoesNotWaitForLaterRules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, "  - {alert: Quick, expr: vector(1)}\n  - {record: r, expr: slow}\n")
		am := startRelay(t, alerting("am"))
		sent := func() int {
			synctest.Wait()
			am.mu.Lock()
			defer am.mu.Unlock()
			return len(am.requests)
		}
		s.stallSelects("slow", func() { time.Sleep(10 * time.Second) })
		s.failOver()
		defer func(own *termNotifier) { s.leader.notifier = own }(s.leader.notifier)
		s.leader.notifier = am.notifier
		s.failCommits(func(int64) bool {
			time.Sleep(time.Second)
			return false
		})
		var evaluation sync.WaitGroup
		defer evaluation.Wait()
		evaluation.Go(func() { s.evaluate("g", 1) })
		time.Sleep(time.Second)
		require.Zero(t, sent())
		time.Sleep(maxCommitDelay)
		require.Equal(t, 1, sent())
		require.Len(t, storedAlerts.IDs(s.fsm), 1)
	})
}
