// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"iter"
	"math"
	"sync"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/monitor/island/localdb"
	"github.com/deucaliondb/deucalion/monitor/island/trigger"
	own "github.com/deucaliondb/deucalion/storage"
)

// ruleAppendable takes the ruler's writes during one period of island mode. An evaluation that
// started then writes to the local store, even if the node leaves island mode before it commits.
type ruleAppendable struct {
	*Island
	local *store
}

func (r ruleAppendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	// The store stays open until rules have stopped. See leave.
	if r.local.acquire() {
		app := r.newLocalAppender(ctx, r.local)
		app.fromRule, app.group = true, appender.ParamsOf(ctx).Group()
		return app
	}
	return r.opts.Appendable.AppenderV2(ctx)
}

// AppenderV2 implements storage.AppendableV2 for scrapes. It writes to the local store in island
// mode, and to the Raft log otherwise.
func (i *Island) AppenderV2(ctx context.Context) storage.AppenderV2 {
	local := i.localScrape(ctx)
	if local != nil {
		return local
	}
	claim := appender.ParamsOf(ctx).Claim
	redirected, redirect := context.WithCancel(context.Background())
	app := &logAppender{ctx: ctx, island: i, redirect: redirect}
	app.AppenderV2 = i.opts.Appendable.AppenderWithFallback(ctx, redirected, func(samples iter.Seq2[labels.Labels, own.Sample]) bool {
		return i.storeUncommitted(claim, app.report, samples)
	})
	return app
}

// target identifies a target, like its record in the replicated state.
type target struct {
	job  string
	hash uint64
}

func targetOf(s entry.ScrapeSlot) target { return target{s.Job, s.Target} }

// report is the sample of up that ends a scrape. It is a stale marker if the target has been removed.
type report struct {
	up        labels.Labels // Empty if there is none.
	at        int64
	v         float64
	isPartial bool // See appender.Params.
}

func (r *report) observe(ctx context.Context, ls labels.Labels, t int64, v float64, o storage.AppendV2Options) {
	if o.MetricFamilyName == "up\xff" { // See appender.IsReportMetric.
		*r = report{ls, t, v, appender.ParamsOf(ctx).IsPartial()}
	}
}

func (r report) isScrape() bool { return !r.up.IsEmpty() && !value.IsStaleNaN(r.v) }

// has reports whether a sample is one of the report metrics.
func (r report) has(ls labels.Labels, t int64) bool {
	if t != r.at || !writers.IsReportName(ls.Get(model.MetricNameLabel)) {
		return false
	}
	return labels.Equal(labels.NewBuilder(ls).Set(model.MetricNameLabel, "up").Labels(), r.up)
}

// logAppender writes a scrape that started outside island mode.
type logAppender struct {
	storage.AppenderV2
	ctx      context.Context
	island   *Island
	redirect context.CancelFunc // Aborts the commit to the Raft log, which then calls storeUncommitted.
	report   report
}

func (a *logAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	a.report.observe(a.ctx, ls, t, v, o)
	return a.AppenderV2.Append(ref, ls, st, t, v, h, fh, o)
}

// Commit writes to the Raft log unless the node is or becomes an island. That is decided only now,
// because island mode can both start and end during a slow scrape.
func (a *logAppender) Commit() error {
	untilIsland := a.island.untilIsland.Load() // First, so that enter cannot miss this scrape.
	if a.island.active.Load() != nil {
		a.redirect()
	}
	defer context.AfterFunc(untilIsland.ctx, a.redirect)()
	return a.AppenderV2.Commit()
}

// localScrape returns an appender for a scrape, or nil if the node is not in island mode.
func (i *Island) localScrape(ctx context.Context) *localAppender {
	if e := i.active.Load(); e != nil && e.acquire() {
		e.openScrapes.Add(1)
		app := i.newLocalAppender(ctx, e.store)
		app.episode = e
		if e.lowDisks.Load() {
			app.copy = &CopiedScrape{}
		}
		_, app.task = e.cpus.Begin(ctx, cpu.TaskOptions{})
		return app
	}
	return nil
}

// storeUncommitted writes a scrape whose commit has failed to the local store, if island mode has
// started or is about to, and reports whether it did. The Raft log may get the scrape too, which is
// harmless, because queries and the merge skip duplicates.
func (i *Island) storeUncommitted(claim entry.WriteOptions, r report, samples iter.Seq2[labels.Labels, own.Sample]) bool {
	for i.active.Load() == nil && i.ctx.Err() == nil && i.expectsIsland() {
		timeutil.Sleep(i.ctx, trigger.CheckInterval)
	}
	app := i.localScrape(appender.WithParams(i.ctx, appender.Params{Claim: claim}))
	if app == nil {
		return false
	}
	return app.storeAll(r, samples)
}

// storeAll commits a whole scrape, or its failure if it does not fit. It reports whether it has stored
// either.
func (a *localAppender) storeAll(r report, samples iter.Seq2[labels.Labels, own.Sample]) bool {
	a.report = r
	a.task.Yield(a.island.ctx)
	for ls, x := range samples {
		// Other errors concern one sample, such as one whose exposed timestamp is out of order.
		if _, err := a.add(0, ls, x.ST, x.T, x.V, x.H, x.FH, storage.AOptions{}); errors.Is(err, errStoreFull) {
			failed := a.island.localScrape(a.ctx) // First, so that a merge keeps waiting for the scrape.
			_ = a.Rollback()
			return failed != nil && failed.storeFailure(r, samples)
		}
	}
	return a.Commit() == nil
}

// storeFailure commits what a scrape loop writes after a failed append: the report metrics with up
// at 0, and stale markers.
func (a *localAppender) storeFailure(r report, samples iter.Seq2[labels.Labels, own.Sample]) bool {
	if r.isScrape() {
		r.v, r.isPartial = 0, false
	}
	a.report, a.copy = r, nil // The scrape has failed only on this node.
	for ls, x := range samples {
		v := math.Float64frombits(value.StaleNaN)
		switch {
		case labels.Equal(ls, r.up):
			v = r.v
		case r.has(ls, x.T):
			v = x.V
		case x.T != r.at, !a.isKnown(ls):
			continue
		}
		_, _ = a.add(0, ls, 0, r.at, v, nil, nil, storage.AOptions{}) // It counts and logs a lack of memory.
	}
	return a.Commit() == nil
}

// expectsIsland reports whether the cluster has stalled, and island mode is not overdue. It limits the
// wait of a scrape, which holds its memory meanwhile.
func (i *Island) expectsIsland() bool {
	stall, timeout := time.Since(i.opts.Cluster.Roster.LastLeaderContact()), i.opts.Cluster.ElectionTimeout()
	overdue := min(i.opts.After, time.Minute) + trigger.ElectionTimeouts*timeout + trigger.MinAfter
	return i.opts.After > 0 && stall >= timeout && stall < overdue
}

// localAppender writes a scrape, or the samples and state of rules, to the local store.
type localAppender struct {
	*localdb.Appender
	*trackedSamples
	ctx      context.Context
	island   *Island
	store    *store
	episode  *episode // Nil for rules.
	samples  int
	claim    entry.WriteOptions
	task     *cpu.Task     // Nil for rules.
	report   report        // Zero for rules.
	copy     *CopiedScrape // Nil unless the other islands need the samples.
	received Encoded       // Nil unless the scrape is a copy.

	fromRule      bool
	group         writers.Writer // Zero for scrapes.
	limitReported bool           // Whether Append has returned errStoreFull to a rule.
	hasDenied     bool           // Whether Append has dropped a sample, which the scrape loop cannot know.
	isOverfull    bool           // See DB.IsOverfull.

	// The part of Island.pendingSeries and Island.pendingBytes that this appender has added.
	pendingSeries, pendingBytes int64
}

// trackedSamples holds the samples that an appender has accepted. Later appenders reuse it.
type trackedSamples struct {
	written []writers.Sample
	series  []labels.Labels // The labels of each element of written.
}

var idleTrackedSamples = sync.Pool{New: func() any { return &trackedSamples{} }}

func (i *Island) newLocalAppender(ctx context.Context, s *store) *localAppender {
	return &localAppender{
		Appender: s.db.Appender(ctx), ctx: ctx, island: i, store: s, claim: appender.ParamsOf(ctx).Claim, isOverfull: s.db.IsOverfull(),
		trackedSamples: &trackedSamples{},
	}
}

type labeledSample struct {
	labels labels.Labels
	own.Sample
}

// Append implements storage.AppenderV2. It drops the scraped samples that a deny rule matches.
func (a *localAppender) Append(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if !a.fromRule && !appender.IsReportMetric(o.MetricFamilyName) {
		if err := appender.CheckSize(ls); err != nil { // A reference vouches for its labels.
			return 0, err
		}
		rules := a.island.opts.FSM.DenyRules()
		rule := rules.MatchSeries(ls)
		if rule >= 0 {
			rules.ForSamples[rule].Count(1)
			a.hasDenied = true
			return appender.RefOf(ref, ls), nil
		}
	}
	return a.add(ref, ls, st, t, v, h, fh, o)
}

// add is Append without the deny rules. Like appender.Appendable, it fails a scrape at the first
// series that does not fit, and reports only the first such series to rules.
func (a *localAppender) add(ref storage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AppendV2Options,
) (storage.SeriesRef, error) {
	if err := appender.CheckSize(ls); err != nil {
		return 0, err
	}
	if a.samples == 0 { // Not earlier, because thousands of scrapes may be waiting for their targets.
		a.trackedSamples = idleTrackedSamples.Get().(*trackedSamples)
	}
	a.samples++
	x := labeledSample{ls, own.Sample{ST: st, T: t, V: v, H: h, FH: fh}}
	isReport := appender.IsReportMetric(o.MetricFamilyName) || a.report.has(ls, t)
	class := largeTargetSeries
	if a.fromRule || isReport {
		class = essentialSeries
	} else if a.samples <= smallTargetSamples && !x.IsStale() {
		class = smallTargetSeries
	}
	local := a.Find(ls)
	exceedsSamples := a.isOverfull && class == largeTargetSeries && !x.IsStale()
	if exceedsSamples || local == 0 && !a.admit(ls, class) {
		return 0, a.refuse(ls, isReport || x.IsStale())
	}
	_, err := a.Appender.Append(local, ls, st, t, v, h, fh, o)
	// The report identifies the scrape, even if another job has written the same series first.
	if err == nil || appender.IsReportMetric(o.MetricFamilyName) {
		a.track(x, o)
	}
	if err != nil {
		return 0, err
	}
	return appender.RefOf(ref, ls), nil // Those of the store do not outlast a flush.
}

// refuse counts and logs a sample that does not fit, and returns the error for Append. isOptional is
// set for the samples of a failed scrape, where an error would also discard the other report metrics.
func (a *localAppender) refuse(ls labels.Labels, isOptional bool) error {
	a.store.db.NoteRefused(ls, int(a.pendingSeries))
	a.island.opts.Appendable.CountRejected(fsm.TooManySeries, 1)
	if a.island.logLimiter.Allow("full") {
		a.island.logger.Warn("Series limit reached in island mode, rejected new series", "series", ls, "err", errStoreFull)
	}
	if a.limitReported || isOptional {
		return nil
	}
	a.limitReported = a.fromRule
	return errStoreFull
}

func (a *localAppender) Commit() error {
	a.task.Yield(context.Background())
	if a.isDuplicate() {
		return a.Rollback()
	}
	defer a.release()
	defer a.publish()
	a.endMissingSeries()
	a.recordWriter()
	if a.fromRule {
		a.store.evaluatedAt.Store(time.Now().UnixMilli())
	}
	err := a.Appender.Commit()
	if a.Late > 0 {
		a.island.opts.Appendable.CountRejected(fsm.OutOfOrder, a.Late)
	}
	if err == nil {
		a.store.put(a.claim.Values)
	}
	return err
}

func (a *localAppender) Rollback() error {
	defer a.release()
	return a.Appender.Rollback()
}

func (a *localAppender) release() {
	clear(a.series)
	idleTrackedSamples.Put(&trackedSamples{a.written[:0], a.series[:0]})
	a.trackedSamples = &trackedSamples{}
	a.island.pendingSeries.Add(-a.pendingSeries)
	a.island.pendingBytes.Add(-a.pendingBytes)
	a.store.changes.appended(a.report.at)
	if !a.fromRule {
		a.task.End()
		a.store.openScrapes.Add(-1)
	}
	a.store.release()
}
