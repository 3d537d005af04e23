// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/quarantine"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

// groupState is the state of a rule group within a term. It survives reloads, which replace the
// rules.Group.
type groupState struct {
	key string // The state key. See identity.go.
	// stored is set for a group from the replicated state. All nodes agree on such a group, so
	// deleting its series and alerts needs no majority for the rule files.
	stored atomic.Bool
	// retired is the group that must not be evaluated anymore, and interrupt cancels the queries of
	// the latest evaluation. See term.retire.
	retired   atomic.Pointer[rules.Group]
	interrupt atomic.Pointer[context.CancelFunc]

	evaluating  channelMutex // Held during an evaluation. Protects the fields below.
	last        time.Time    // Slot of the latest evaluation, by this or an earlier leader.
	behind      bool         // Whether slots after last were missed and need to be evaluated.
	resends     bool         // Whether the firing alerts are resent until term.notBefore.
	notBefore   time.Time    // Replaces term.notBefore unless it is zero. See evaluateNow.
	addedQueues uint64       // The value of alertRelay.addedQueues at the latest evaluation.
	turn        *turn        // That of the running evaluation.
	// mayHaveFetched is set if the latest evaluation may have waited for the samples of a former island.
	// Readers keep those, so the slots that it has missed are cheap to evaluate. If they are not,
	// staysSlow is set until an evaluation takes less than half an interval.
	mayHaveFetched, staysSlow bool
	// migrated is set until the group's alerts have been restored from the data of a migrated
	// Prometheus server. See hasMigratedAlerts.
	migrated bool
	// stalled is set if the running evaluation has waited so long for the cluster that Prometheus may
	// skip a slot. Rules may set it concurrently.
	stalled atomic.Bool
	// inherited holds the series that the group owns but that Prometheus would not mark stale. While
	// rules run, committer.mu protects both fields.
	inherited       seriesIndex
	inheritedLoaded bool
	// paused is nil unless the latest evaluation has paused rules. Safe for concurrent use.
	paused atomic.Pointer[pausedRules]
	// waiting is nil unless rules have waited in the latest evaluation. Safe for concurrent use.
	waiting atomic.Pointer[waitingRules]
	// rechecked has the start of the latest outage after whose pause recheckAlerts has seen a rule.
	rechecked map[*rules.AlertingRule]time.Time
	// undecided has the undecided alerts of the latest evaluation, and withholds is set if that
	// evaluation has withheld a series.
	undecided map[*rules.AlertingRule]map[uint64]*rules.Alert
	withholds bool
	// renewedAt is the latest slot at which the firing alerts were kept from expiring. See renewHeld.
	renewedAt time.Time

	group           *rules.Group // The group from which the fields below were built.
	alerts          map[string][]alertingRule
	selectors       map[string][]labels.Selector
	access          groupAccess
	readsOnlyNewest map[string]bool
}

// alertingRule is an alerting rule with the ID under which its alerts are stored.
type alertingRule struct {
	*rules.AlertingRule
	alertsID string
	size     templateSize
}

// stateOf returns the state of g, creating it if necessary.
func (t *term) stateOf(g *rules.Group) *groupState { return t.stateOfKey(groupKey(g)) }

func (t *term) stateOfKey(key string) *groupState {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.groups[key] == nil {
		t.groups[key] = &groupState{key: t.stateKey(key), evaluating: make(channelMutex, 1)}
	}
	return t.groups[key]
}

// indexRules indexes the alerting rules and the selectors of g by expression, because that is the
// only thing that identifies a rule in a call to rules.NotifyFunc.
func (s *groupState) indexRules(g *rules.Group) {
	if s.group == g {
		return
	}
	s.group, s.alerts, s.selectors = g, map[string][]alertingRule{}, map[string][]labels.Selector{}
	s.access, s.readsOnlyNewest = groupAccess{}, map[string]bool{}
	s.rechecked = map[*rules.AlertingRule]time.Time{}
	for i, id := range ruleIDs(g) {
		query := g.Rules()[i].Query()
		expr := query.String()
		s.selectors[expr], s.readsOnlyNewest[expr] = selectorsOf(query), readsOnlyNewest(query)
		s.access.add(g.Rules()[i], s.selectors[expr])
		if rule, ok := g.Rules()[i].(*rules.AlertingRule); ok {
			s.alerts[expr] = append(s.alerts[expr], alertingRule{rule, alertsID(s.key, id), templateSizeOf(rule)})
		}
	}
}

// evaluate evaluates g on a schedule, which may be zero. Before the slot ts, it evaluates any slots that
// were missed, for example while there was no leader. Queries run at the time of their slot, so the
// results are the same as if they had run on schedule. They cannot run after ts, because their
// samples would be out of order, so the rest of them is skipped if they delay ts by half an interval.
func (t *term) evaluate(ctx context.Context, g *rules.Group, ts time.Time, schedule entry.Schedule) {
	s := t.stateOf(g)
	for t.evaluateOnce(ctx, g, s, ts, schedule) { // The paused rules do not wait for the next slot.
		p := s.paused.Load()
		if p == nil || p.dueAt.IsZero() || ctx.Err() != nil {
			return
		}
		schedule = entry.ScheduleFor(p.dueAt, g.Interval())
		schedule.Beat = p.dueAt
	}
}

// evaluateOnce is evaluate without the wait for the end of a pause. It reports whether ts was evaluated.
func (t *term) evaluateOnce(ctx context.Context, g *rules.Group, s *groupState, ts time.Time, schedule entry.Schedule) bool {
	s.evaluating.Lock()
	defer s.evaluating.Unlock()
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	s.interrupt.Store(&interrupt)
	s.indexRules(g)
	u := t.timetable.add(g, s.access, ts, schedule) // Before the next check, so that retire cannot miss it.
	defer t.timetable.remove(u)
	if s.retired.Load() == g {
		s.behind = s.behind || s.last.After(t.notBefore) // Its successor evaluates the slot.
		return false
	}
	if ahead := s.last.Sub(ts); ahead > g.Interval()+clockSkew {
		t.rewind(g, s, ahead+g.Interval())
	}
	if t.awaitsScrapes(g, s, ts) {
		if s.resends {
			t.resendFiring(ctx, g)
		}
		return false
	}
	// Skip slots that have been evaluated. s.last is after ts if the previous leader's clock was ahead.
	if !s.last.Before(ts) && !s.isDue(ts) {
		return false
	}
	s.stalled.Store(false)
	if err := t.awaitTurn(ctx, s, u); err != nil {
		s.behind = !s.last.IsZero()
		t.ruler.metrics.unconfirmed.Inc()
		t.logger.Warn("Skipped rule group evaluation: cannot confirm that this node is the leader",
			"group", g.Name(), "file", g.File(), "err", err)
		return false
	}
	s.turn = u
	defer time.AfterFunc(headStart, u.yield).Stop()
	if s.isDue(ts) {
		return t.evaluateSlot(ctx, g, s, ts)
	}
	t.evaluateUpTo(ctx, g, s, ts)
	return s.last.Equal(ts)
}

// evaluateUpTo evaluates the missed slots of g, unless they are skipped, and then the slot ts.
func (t *term) evaluateUpTo(ctx context.Context, g *rules.Group, s *groupState, ts time.Time) {
	duringMerge := !t.IslandMode && t.mergePending()
	onlyFetched := s.mayHaveFetched && !s.staysSlow && !s.behind
	slot := ts
	if s.behind || onlyFetched {
		since := s.last
		if oldest := ts.Add(-g.Interval() - failoverTime); since.Before(oldest) {
			since = oldest
		}
		slot = g.EvalTimestamp(since.UnixNano()).Add(g.Interval())
	}
	first := slot
	for confirmed := time.Now(); !slot.After(ts); slot = slot.Add(g.Interval()) {
		if slot.Before(ts) && time.Since(confirmed) > g.Interval()/2 {
			skipped := int(ts.Sub(slot) / g.Interval())
			t.ruler.metrics.abandoned.Add(float64(skipped))
			t.logger.Warn("Skipped missed rule group evaluations, because they would delay the current one",
				"group", g.Name(), "file", g.File(), "skipped", skipped)
			slot = ts
		}
		start := time.Now()
		if !t.evaluateSlot(ctx, g, s, slot) {
			s.behind = !s.last.IsZero()
			return
		}
		s.last = slot
		isSlow := time.Since(start) > g.Interval()/2
		s.staysSlow = isSlow && (s.staysSlow || onlyFetched && slot.Before(ts))
		if onlyFetched && slot.Equal(first) { // It has fetched what the current slot needs too.
			confirmed = time.Now()
		}
		if s.migrated {
			g.RestoreForState(slot)
			s.migrated = false
		}
		if slot.Before(t.began) {
			t.ruler.metrics.late.Inc()
		}
	}
	// A group that is merely too slow for its interval skips slots, as in Prometheus.
	s.behind, s.mayHaveFetched = s.stalled.Load(), duringMerge
}

// recordWait records a wait for the cluster that began at start, during an evaluation of g.
func (s *groupState) recordWait(g *rules.Group, start time.Time) {
	if time.Since(start) >= g.Interval() {
		s.stalled.Store(true)
	}
}

// rewind moves a group's state back in time after a clock that was ahead has been corrected, so
// that evaluation continues. It must be called during an evaluation.
func (t *term) rewind(g *rules.Group, s *groupState, ahead time.Duration) {
	t.logger.Warn("Clock moved backwards, continuing rule evaluation at the new time",
		"group", g.Name(), "file", g.File(), "by", ahead)
	s.last, s.behind = s.last.Add(-ahead), false
	for _, rule := range g.AlertingRules() {
		// The callback runs under the rule's lock.
		rule.ForEachActiveAlert(func(a *rules.Alert) { shiftBack(a, ahead) })
	}
}

// evaluateSlot evaluates g at slot. It returns false if the slot must be evaluated again, because
// the group was stopped before its first rule or because a commit found no leader, as happens
// during a leadership transfer.
func (t *term) evaluateSlot(ctx context.Context, g *rules.Group, s *groupState, slot time.Time) bool {
	start := time.Now()
	e := &evaluation{state: s, slot: slot, results: t.newCommitter(s, slot)}
	e.results.loadInherited()
	ctx = context.WithValue(ctx, evaluationKey{}, e)
	t.awaitGaps(ctx, e)
	t.pauseRules(ctx, e)
	// An Alertmanager misses the alerts while its node restarts. With the default intervals, they would
	// expire just before the next regular resend.
	added := t.notifier.relay.addedQueues.Load()
	if added != s.addedQueues {
		s.addedQueues = added
		markUnsent(g)
	}
	if t.precedesIsland(slot) {
		ctx = writers.WithLateSlot(ctx, slot)
	}
	seen := t.evidenceFor(g, slot)
	rules.DefaultEvalIterationFunc(ctx, g, slot)
	e.endRules()
	e.results.close()
	t.finishWaits(e)
	t.finishUndecided(e)
	if t.precedesIsland(slot) {
		markUnsent(g) // See islandWithholds.
	}
	t.renewHeld(ctx, e)
	done := 0
	// Rules without a known result. Rules with the same name share their series.
	unknown := map[string]bool{}
	for _, rule := range g.Rules() {
		if e.skipped[rule] {
			unknown[rule.Name()] = true
			continue
		}
		if errors.Is(rule.LastError(), cluster.ErrNoLeader) {
			return false
		}
		reached := !rule.GetEvaluationTimestamp().Before(start) && !errors.Is(rule.LastError(), errInterrupted)
		if reached {
			done++
		}
		if !reached || !committed(rule.LastError()) {
			unknown[rule.Name()] = true
		}
	}
	if len(unknown) > 0 && t.ctx.Err() != nil {
		return false // The end of the term has canceled rules, so the position must not advance.
	}
	if done+len(e.skipped) < len(g.Rules()) {
		return done > 0
	}
	if seen != nil {
		t.decideIslandAlerts(ctx, s, *seen)
	}
	if err := t.finish(e, unknown); err != nil && ctx.Err() == nil {
		t.logger.Warn("Cannot commit the stale markers and position of a rule group, will retry at the next evaluation",
			"group", g.Name(), "file", g.File(), "err", err)
	}
	t.finishRechecks(ctx, e)
	return true
}

// committed reports whether a rule's last error means that the rule was evaluated and its samples
// were committed, apart from samples that conflicted with another writer.
func committed(err error) bool {
	return err == nil || errors.Is(err, storage.ErrOutOfOrderSample) ||
		errors.Is(err, storage.ErrTooOldSample) || errors.Is(err, storage.ErrDuplicateSampleForTimestamp)
}

// finish writes stale markers for the group's series that the evaluation at slot did not write.
// Prometheus does this only for series that it has evaluated itself, which excludes those of
// earlier leaders. The series of rules in unknown are left for the next evaluation. The commit also
// records the group's position, in case no rule has done so.
func (t *term) finish(e *evaluation, unknown map[string]bool) error {
	g := e.state.group
	at := e.results.sampleTime()
	owned := t.ruler.opts.State.Owned(ownerName(e.state.key), at)
	if len(owned) > 0 && !t.stateOf(g).stored.Load() && !t.hasMajorityRules() {
		// The other series may belong to rules that only this node lacks.
		evaluated := map[string]bool{}
		for _, rule := range g.Rules() {
			evaluated[rule.Name()] = true
		}
		owned = slices.DeleteFunc(slices.Clone(owned), func(ls labels.Labels) bool { return !evaluated[ruleOf(ls)] })
	}
	if len(unknown) == 0 || len(owned) == 0 {
		e.state.inherited = nil
	}
	app, _ := e.results.newAppender()
	for _, ls := range owned {
		if !unknown[ruleOf(ls)] && !e.results.withheld.has(ls) {
			e.state.inherited.remove(ls)
			markStale(app, ls, at)
		}
	}
	return e.results.commitAppender(app)
}

// ruleOf returns the name of the rule that recorded a series.
func ruleOf(ls labels.Labels) string {
	switch name := ls.Get(model.MetricNameLabel); name {
	case "ALERTS", "ALERTS_FOR_STATE":
		return ls.Get(labels.AlertName)
	default:
		return name
	}
}

// catchUp evaluates the missed slots of g immediately, without waiting for its next slot.
func (t *term) catchUp(g *rules.Group) {
	t.evaluate(t.originContext(g), g, g.EvalTimestamp(time.Now().UnixNano()), entry.Schedule{})
}

// originContext returns the context for an evaluation of g outside its own loop.
func (t *term) originContext(g *rules.Group) context.Context {
	return promql.NewOriginContext(t.ctx, map[string]any{"ruleGroup": map[string]string{"file": g.File(), "name": g.Name()}})
}

// evaluation is a single evaluation of a rule group. It is attached to the context that Prometheus
// passes to the query, notify and append functions.
type evaluation struct {
	state   *groupState
	slot    time.Time
	results *committer
	skipped map[rules.Rule]bool // The rules that do not run. See pauseRules.
	waiting map[rules.Rule]bool // The skipped rules that wait for a gap. See awaitGaps.
	// compared has the compared rules, each with its duplicates. The next three fields are for them.
	compared  map[comparedRule][]rules.Rule
	readers   *pushedReaders
	outage    outage
	stall     stall
	undecided undecidedAlerts
	// rechecks holds the checks of pending alerts that have yet to run. See recheckAlerts.
	rechecks []recheck

	notifications sync.Map // Maps a rule's context to its notification.
	queryCaches   sync.Map // Maps a rule's context to its queryCache.

	mu      sync.Mutex // Protects untrack.
	untrack []func()   // Each function ends the crash-loop tracking of one running rule.
}

// beginRule registers a rule with crash-loop protection, and fails if the rule is quarantined.
func (e *evaluation) beginRule(ctx context.Context, o Options, rule string) error {
	done, err := o.Suspects.Begin(ctx, quarantine.Rule, e.state.key+";"+rule)
	if err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.untrack = append(e.untrack, done)
	return nil
}

// endRuleBeforeCommit marks the latest rule as finished, if rules run sequentially. Commits are slow
// while nodes are crashing, so a rule that is only waiting for the Raft log would be blamed wrongly.
func (e *evaluation) endRuleBeforeCommit() {
	if !e.results.term.ruler.opts.ConcurrentEvals {
		e.endRules()
	}
}

// endRules marks all rules that have begun as finished.
func (e *evaluation) endRules() {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, done := range e.untrack {
		done()
	}
	e.untrack = nil
}

// evaluationKey is the context key for the current evaluation.
type evaluationKey struct{}
