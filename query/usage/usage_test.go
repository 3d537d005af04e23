// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

const day = 24 * time.Hour

var errFake = errors.New("injected failure")

// fake is a cluster and its state, with the metrics a and b.
type fake struct {
	noQuorum, follows, slow atomic.Bool
	writes, lookups         atomic.Int64

	mu     sync.Mutex
	values kv.Snapshot
}

func newFake() *fake { return &fake{values: kv.Snapshot{}} }

func failIf(b *atomic.Bool) error {
	if b.Load() {
		return errFake
	}
	return nil
}

func (f *fake) ReadIndex(context.Context) (uint64, error) { return 0, failIf(&f.noQuorum) }
func (f *fake) IsLeader() bool                            { return !f.follows.Load() }
func (*fake) Servers() []string                           { return []string{"n1"} }
func (*fake) Wait(ctx context.Context, _ uint64) error    { return ctx.Err() }
func (*fake) SeriesByMetric() map[string]int              { return map[string]int{"a": 2, "b": 1} }

func (f *fake) Querier(int64, int64) (storage.Querier, error) {
	f.lookups.Add(1)
	if f.slow.Load() {
		time.Sleep(2 * replicateTimeout)
	}
	return findsA{storage.NoopQuerier()}, nil
}

type findsA struct{ storage.Querier }

func (findsA) LabelValues(context.Context, string, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return []string{"a"}, nil, nil
}

func (f *fake) Value(key string) []byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.values[key]
}

func (f *fake) Values(prefix string) map[string][]byte {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.values.Values(prefix)
}

func (f *fake) Put(_ context.Context, _ uint64, c kv.Changes) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	changes, err := c.Encoded()
	for key, value := range changes {
		f.writes.Add(1)
		if f.values[key] = value; value == nil {
			delete(f.values, key)
		}
	}
	return err
}

// start runs a node with space for about 20 names.
func (f *fake) start(t *testing.T) *Tracker {
	tracker := New(Options{Requests: f, Roster: f, State: f, Logger: slog.New(slog.DiscardHandler)})
	tracker.maxBytes = 20 * (entryOverhead + 4)
	go tracker.Run(t.Context())
	time.Sleep(time.Second)
	return tracker
}

// report returns the report after a crash of all nodes, which leaves only the committed uses.
func (f *fake) report(t *testing.T, filter Filter) (r Report, names []string) {
	s, err := New(Options{Requests: f, Roster: f, State: f}).Gather(t.Context(), func(context.Context, string) (NodeUsage, error) { return NodeUsage{}, nil })
	require.NoError(t, err)
	r = s.Report(filter)
	for _, m := range r.Records {
		names = append(names, m.Name)
	}
	return r, names
}

func read(t *Tracker, label, value string) {
	t.RecordSelect(0, nil, []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, label, value)})
}

func TestCostFollowsChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		nodes := []*Tracker{f.start(t), f.start(t), f.start(t)}
		var last int64
		for i := range 3 * 3600 {
			last = time.Now().UnixMilli()
			read(nodes[i%3], "job", "j")
			time.Sleep(time.Second)
			require.NotZero(t, nodes[0].committed("a"), "a first use is committed promptly")
		}
		require.LessOrEqual(t, f.writes.Load(), int64(5), "the nodes share one write per hour")
		require.Less(t, f.lookups.Load(), int64(230), "each node looks a pattern up twice per sweep")

		time.Sleep(2 * time.Hour)
		require.Equal(t, last, nodes[0].committed("a"))
		writes := f.writes.Load()
		time.Sleep(day)
		require.Equal(t, writes, f.writes.Load())
		for _, n := range nodes {
			n.mu.Lock()
			require.Zero(t, n.recentBytes+n.patternBytes+len(n.recent)+len(n.patterns))
			n.mu.Unlock()
		}
	})
}

func TestCoarseTimeNeverHidesUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		node := f.start(t)
		read(node, "__name__", "a")
		time.Sleep(59 * time.Minute)
		read(node, "__name__", "a")
		_, names := f.report(t, Filter{UnusedFor: time.Minute})
		require.Equal(t, []string{"b"}, names)
		require.NoError(t, node.Flush(t.Context()))
		require.Equal(t, time.Now().UnixMilli(), node.committed("a"))

		time.Sleep(2 * day)
		r, names := f.report(t, Filter{UnusedFor: day})
		require.Equal(t, []string{"b", "a"}, names)
		require.Empty(t, r.Warnings)
		r, _ = f.report(t, Filter{UnusedFor: 30 * day})
		require.Contains(t, r.Warnings[0], "recorded only since")
	})
}

func TestSlowLookupsDoNotDelayCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.slow.Store(true)
		node := f.start(t)
		read(node, "job", "j")
		time.Sleep(time.Second)
		read(node, "__name__", "b")
		time.Sleep(time.Second)
		require.NotZero(t, node.committed("b"))

		last := time.Now().UnixMilli()
		read(node, "__name__", "b")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		require.ErrorIs(t, node.Flush(ctx), context.DeadlineExceeded)
		require.Equal(t, last, node.committed("b"))
		require.NotZero(t, node.committed("a"), "the background lookup has finished")
	})
}

func TestStartAndQuorumLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		f.follows.Store(true)
		node := f.start(t)
		time.Sleep(time.Minute)
		r, _ := f.report(t, Filter{})
		require.Nil(t, r.Since)
		require.Nil(t, r.Records[0].LastUse)
		require.Contains(t, r.Warnings[0], "not started the recording")

		elected := time.Now().Unix()
		f.follows.Store(false)
		time.Sleep(time.Second)
		f.noQuorum.Store(true)
		read(node, "__name__", "a")
		time.Sleep(3 * time.Hour)
		_, names := f.report(t, Filter{NeverUsed: true})
		require.Empty(t, names)
		require.Positive(t, testutil.ToFloat64(node.failures))

		f.noQuorum.Store(false)
		time.Sleep(2 * maxPause)
		r, names = f.report(t, Filter{NeverUsed: true})
		require.Equal(t, []string{"b"}, names)
		require.Equal(t, elected, *r.Since)
	})
}

func TestHungNodeMakesUsageUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := newFake().start(t).Gather(t.Context(), func(ctx context.Context, _ string) (NodeUsage, error) {
			<-ctx.Done()
			return NodeUsage{}, ctx.Err()
		})
		require.NoError(t, err)
		r := s.Report(Filter{})
		require.Equal(t, []Record{{"a", 2, nil}, {"b", 1, nil}}, r.Records)
		require.Contains(t, r.Warnings[0], "node n1 did not report")
	})
}

func TestChurnEvictsOldestUses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		node := f.start(t)
		read(node, "__name__", "a")
		for i := range 25 {
			read(node, "__name__", "b")
			read(node, "__name__", fmt.Sprintf("m%03d", i))
			time.Sleep(day)
		}
		require.Len(t, kv.MetricUses.List(f), 21)
		r, names := f.report(t, Filter{NeverUsed: true})
		require.Equal(t, []string{"a"}, names)
		require.Equal(t, time.Now().Add(time.Hour-20*day).Unix(), *r.Since)
	})
}

func TestOverflowRestartsRecording(t *testing.T) {
	for label, size := range map[string]int{"__name__": 1, "job": maxPatternBytes / 2} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake()
			node := f.start(t)
			for i := range max(1, 30/size) {
				read(node, label, strings.Repeat("x", size+i))
			}
			overflow := time.Now().Unix()
			time.Sleep(time.Second)
			r, names := f.report(t, Filter{NeverUsed: true})
			require.Empty(t, names)
			require.Contains(t, r.Warnings[0], "than can be recorded")
			time.Sleep(day)
			r, _ = f.report(t, Filter{})
			require.True(t, r.Complete)
			require.Greater(t, *r.Since, overflow)
		})
	}
}

func TestDropRulesMatchExactly(t *testing.T) {
	names := []string{"a", "b", "ab", "a.b", "axb", "a|b", ".*", "=1+1", `"q" 'q' \n`, "a\n", " a: #b", "${HOME}", "null", "日本😀", "\u2028\ufeff\uffff\U000e0001"}
	for r := range rune(0xa1) {
		names = append(names, "_"+string(r))
	}
	for _, size := range []int{1, 7} {
		for picked := range slices.Chunk(names, size) {
			rules, err := NewDropRules(picked)
			require.NoError(t, err)
			c, err := config.Load("scrape_configs:\n- job_name: j"+strings.ReplaceAll("\n"+rules.YAML, "\n", "\n  "), slog.New(slog.DiscardHandler))
			require.NoError(t, err, rules.YAML)
			for _, name := range names {
				kept := relabel.ProcessBuilder(labels.NewBuilder(labels.FromStrings("__name__", name)), c.ScrapeConfigs[0].MetricRelabelConfigs...)
				require.Equal(t, slices.Contains(picked, name), !kept, "%q with %s", name, rules.YAML)
			}
		}
	}
}

func BenchmarkRecordQuery(b *testing.B) {
	for name, selector := range map[string]string{"name": `requests_total{job="api"}`, "pattern": `{__name__=~"node_.*"}`} {
		b.Run(name, func(b *testing.B) {
			expr, err := parser.NewParser(parser.Options{}).ParseExpr("sum by (job) (rate(" + selector + "[5m]))")
			require.NoError(b, err)
			tracker, statement := New(Options{}), &parser.EvalStmt{Expr: expr}
			for b.Loop() {
				tracker.recordQuery(statement, nil, false)
			}
		})
	}
}

func TestRuleCountsBeforeItsFirstEvaluation(t *testing.T) {
	f := newFake()
	expr, err := parser.NewParser(parser.Options{}).ParseExpr(`sum(b) + max({job="j"})`)
	require.NoError(t, err)
	uses, err := New(Options{Requests: f, Roster: f, State: f}).Recent(t.Context(), []rules.Rule{rules.NewRecordingRule("r", expr, labels.EmptyLabels())})
	require.NoError(t, err)
	require.Contains(t, uses, "a")
	require.Contains(t, uses, "b")
}

func TestDropRulesWarnOfYoungRecording(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newFake().start(t)
		warnings := func() string {
			s, err := node.Gather(t.Context(), func(context.Context, string) (NodeUsage, error) { return NodeUsage{}, nil })
			require.NoError(t, err)
			return strings.Join(s.DropWarnings([]string{"a"}), "\n")
		}
		require.Contains(t, warnings(), "recorded only since 2000-01-01T00:00:00Z")
		time.Sleep(29 * day)
		require.Contains(t, warnings(), "wait until 2000-01-31T00:00:00Z")
		time.Sleep(day)
		require.Empty(t, warnings())
	})
}

func TestDropRulesRefuseOversizedInput(t *testing.T) {
	longest := strings.Repeat("x", maxDropNameBytes)
	most := slices.Repeat([]string{longest}, maxDropBytes/maxDropNameBytes)
	_, err := NewDropRules(most)
	require.NoError(t, err)
	for _, names := range [][]string{{longest + "x"}, {longest + "\xff"}, append(most, "x")} {
		_, err := NewDropRules(names)
		require.ErrorContains(t, err, "the limit is")
		require.Less(t, len(err.Error()), 200)
	}
}
