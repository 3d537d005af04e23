// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/rollout"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/storage/gaps"
	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

// failoverHarness runs a sequence of leaders on one state machine. The test triggers each
// evaluation at a time of its choice. The groups have an interval of one hour, so they do not run
// on their own during a test.
type failoverHarness struct {
	t           *testing.T
	fsm         *fsm.FSM
	log         *testnode.Solo
	ruler       *Ruler
	file        string
	config      *loadedConfig
	leader      *term
	commits     atomic.Int64
	commitHook  atomic.Pointer[func(commit int64) bool] // Running groups read it.
	peersExited atomic.Bool

	lone Peers // Its only voter has the rules of config. Some tests give the ruler other peers.
}

// failCommits sets the function that decides whether the n-th commit fails. It may be nil.
func (s *failoverHarness) failCommits(fails func(commit int64) bool) { s.commitHook.Store(&fails) }

func (*failoverHarness) WhileRuling(func(context.Context, TermOptions)) {}

func (*failoverHarness) ConfirmLeader(context.Context) error { return nil }
func (*failoverHarness) MergePending() bool                  { return false }
func (s *failoverHarness) MayHaveLeader() bool               { return !s.peersExited.Load() }

// StalledScraper never stores the first scrapes of an island.
type StalledScraper struct{}

func (StalledScraper) AwaitIslandScrapes(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// failingAppendable fails the commits that failoverHarness.failCommits selects.
type failingAppendable struct {
	*appender.Appendable
	harness *failoverHarness
}

func (m failingAppendable) AppenderV2(ctx context.Context) promstorage.AppenderV2 {
	return failingAppender{m.Appendable.AppenderV2(ctx), m.harness}
}

type failingAppender struct {
	promstorage.AppenderV2
	harness *failoverHarness
}

func (a failingAppender) Commit() error {
	if n, fails := a.harness.commits.Add(1), *a.harness.commitHook.Load(); fails != nil && fails(n) {
		return errors.Join(errors.New("injected commit failure"), a.Rollback())
	}
	return a.AppenderV2.Commit()
}

// newFailoverHarness starts the term of the first leader. content is either the rules of a single
// group named g, or a complete rule file.
func newFailoverHarness(t *testing.T, content string) *failoverHarness {
	s := &failoverHarness{t: t, file: ruleFileName(t), lone: LonePeers()}
	log := testnode.NewSolo(t)
	s.fsm, s.log = log.FSM, log
	reg := prometheus.NewRegistry()
	sd, err := discovery.CreateAndRegisterSDMetrics(reg)
	require.NoError(t, err)
	parse := parser.NewParser(parser.Options{})
	appendable := appender.New(appender.Options{FSM: s.fsm, Clock: testnode.Lone("n1"), Proposer: log, Registerer: reg})
	s.ruler, err = New(Options{
		Cluster: s, Appendable: failingAppendable{appendable, s}, State: s.fsm, Source: s.fsm, Parser: parse,
		Peers: s.lone, LocalSource: s.fsm, Pushes: s.fsm, Watcher: emptyState{}, // The tests apply stored groups themselves.
		Engine:          promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, LookbackDelta: 5 * time.Minute, Parser: parse}),
		OutageTolerance: 10 * time.Hour, ForGracePeriod: 10 * time.Minute, ResendDelay: time.Minute,
		QueueCapacity: 10, MaxBatchSize: 10, SDMetrics: sd, Logger: slog.New(slog.DiscardHandler), Registerer: reg,
		Suspects: testnode.NewQuarantine(t), Scraper: StalledScraper{}, Gaps: gaps.NewList(), LookbackDelta: 5 * time.Minute,
	})
	require.NoError(t, err)
	t.Cleanup(func() { s.ruler.Stop(context.Background()) })
	s.configure(content)
	t.Cleanup(func() { s.leader.stop() })
	s.startLeader()
	return s
}

// ruleFileName returns a name that gives the groups known slots, which Prometheus derives from a
// hash of the name. No slot comes due during a test, and the group "other" follows g so closely
// that, with a query offset of two minutes, it sees the same samples.
func ruleFileName(t *testing.T) string {
	dir, now := t.TempDir(), time.Now()
	opts := &rules.ManagerOptions{Metrics: rules.NewGroupMetrics(nil)}
	for i := 0; ; i++ {
		file := filepath.Join(dir, fmt.Sprintf("rules%d.yml", i))
		slot := func(name string) time.Time {
			g := rules.NewGroup(rules.GroupOptions{Name: name, File: file, Interval: time.Hour, Opts: opts})
			return g.EvalTimestamp(now.UnixNano())
		}
		age, distance := now.Sub(slot("g")), slot("other").Sub(slot("g"))
		if age < 45*time.Minute && distance > 2*time.Minute && distance < 5*time.Minute {
			return file
		}
	}
}

// configure loads a new rule file, which takes effect with the next leader.
func (s *failoverHarness) configure(content string) {
	if !strings.Contains(content, "groups:") {
		content = "groups:\n- name: g\n  rules:\n" + content
	}
	require.NoError(s.t, s.load(content))
}

func (s *failoverHarness) load(content string) error {
	require.NoError(s.t, os.WriteFile(s.file, []byte(content), 0o644))
	conf, err := config.Load("global: {evaluation_interval: 1h, external_labels: {dc: eu}}\nrule_files: ['"+s.file+"']", promslog.NewNopLogger())
	require.NoError(s.t, err)
	p, err := loadConfig(conf, &url.URL{}, s.ruler.opts.Parser, s.ruler.logger)
	if err == nil {
		s.config = p
		s.lone.Agreement.Set(rollout.Rules, rollout.Hashes{rollout.Whole: p.hash})
	}
	return err
}

func (s *failoverHarness) startLeader() {
	s.failCommits(nil)
	var err error
	s.leader, err = s.ruler.newTerm(s.t.Context(), TermOptions{}, s.config)
	require.NoError(s.t, err)
	s.leader.catchUps.Wait()
}

// failOver replaces the leader with a new one.
func (s *failoverHarness) failOver() {
	s.leader.stop()
	s.startLeader()
}

// crashAfter simulates a crash of the leader by failing every commit after the next n.
func (s *failoverHarness) crashAfter(n int64) {
	s.commits.Store(0)
	s.failCommits(func(commit int64) bool { return commit > n })
}

func (s *failoverHarness) group(name string) *rules.Group {
	for _, g := range s.leader.rules.RuleGroups() {
		if g.Name() == name {
			return g
		}
	}
	s.t.Fatal("no group ", name)
	return nil
}

// slot returns the n-th slot of a group, where slot 0 is the latest one that is due.
func (s *failoverHarness) slot(group string, n int) time.Time {
	g := s.group(group)
	return g.EvalTimestamp(time.Now().UnixNano()).Add(time.Duration(n) * g.Interval())
}

// evaluate has the leader evaluate a group at its n-th slot.
func (s *failoverHarness) evaluate(group string, n int) {
	s.leader.evaluate(s.t.Context(), s.group(group), s.slot(group, n), entry.Schedule{})
}

// write writes a sample one minute before the n-th slot of the group named g.
func (s *failoverHarness) write(series string, n int, v float64) {
	ls, err := s.ruler.opts.Parser.ParseMetric(series)
	require.NoError(s.t, err)
	app := s.ruler.opts.Appendable.AppenderV2(s.t.Context())
	_, err = app.Append(0, ls, 0, s.slot("g", n).Add(-time.Minute).UnixMilli(), v, nil, nil, promstorage.AppendV2Options{})
	require.NoError(s.t, err)
	require.NoError(s.t, app.Commit())
}

// alerts returns the leader's alerts, including resolved ones.
func (s *failoverHarness) alerts() (out []rules.Alert) {
	for _, rule := range s.leader.rules.AlertingRules() {
		rule.ForEachActiveAlert(func(a *rules.Alert) { out = append(out, *a) })
	}
	return out
}

// describe formats the properties of alerts that a leader change must preserve. It omits the value
// and annotations of alerts whose condition still holds, because the next evaluation recomputes
// them.
func describe(alerts []rules.Alert) []string {
	var out []string
	for _, a := range alerts {
		line := fmt.Sprintf("%s %s since %s, fired %s", a.Labels, a.State, a.ActiveAt, a.FiredAt)
		if !a.ResolvedAt.IsZero() || !a.KeepFiringSince.IsZero() {
			line += fmt.Sprintf(", resolved %s, keep firing since %s, %v %s", a.ResolvedAt, a.KeepFiringSince, a.Value, a.Annotations)
		}
		out = append(out, line)
	}
	slices.Sort(out)
	return out
}

// live returns the matching series that have a value at the n-th slot of the group named g.
func (s *failoverHarness) live(selector string, n int) []string {
	return s.query(selector, s.slot("g", n))
}

func (s *failoverHarness) query(expr string, at time.Time) []string {
	v, err := rules.EngineQueryFunc(s.ruler.opts.Engine, s.fsm)(s.t.Context(), expr, at)
	require.NoError(s.t, err)
	out := []string{}
	for _, x := range v {
		out = append(out, x.Metric.String())
	}
	slices.Sort(out)
	return out
}

// isStale reports whether the named series has a stale marker at the n-th slot.
func (s *failoverHarness) isStale(name string, n int) bool {
	at := s.slot("g", n).UnixMilli()
	q, err := s.fsm.Querier(at, at)
	require.NoError(s.t, err)
	defer q.Close()
	set := q.Select(s.t.Context(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", name))
	require.True(s.t, set.Next(), "%s has no sample at slot %d", name, n)
	it := set.At().Iterator(nil)
	it.Next()
	_, v := it.At()
	return v != v
}

func TestMain(m *testing.M) { testnode.Main(m) }
