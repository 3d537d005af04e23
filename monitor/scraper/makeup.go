// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"sync"
	"time"
	"weak"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// Nobody scrapes the targets of a crashed node until the crash is detected. If a scrape was due in
// that time, the new owner makes up for it with one scrape ahead of the target's schedule.
//
// A make-up scrape fills the scrape slot of the missed scrape, so it must start within half an
// interval of the time at which that was due. A later one would duplicate the next scheduled
// scrape. Within that limit, the state machine discards neither, whichever node scrapes next.

const (
	// commitDelay is the time that the previous owner gets to commit a scrape after it has finished.
	commitDelay = time.Second
	// makeUpLookback is how long a target may have gone without samples and still get a make-up
	// scrape. It is extended to three intervals. Any other target is new.
	makeUpLookback = 5 * time.Minute
	// The make-up scrapes of one move start makeUpSpacing apart, or closer if that would take longer
	// than makeUpSpread.
	makeUpSpacing = 10 * time.Millisecond
	makeUpSpread  = time.Second
	// loopStartTimeout limits the wait for the scrape manager to start the loops of moved targets.
	loopStartTimeout = time.Minute
)

// makeUpScraper makes up for the scrapes that targets have missed while they moved to this node.
type makeUpScraper struct {
	manager *scrape.Manager
	source  storage.Queryable
	logger  *slog.Logger
	first   *firstScrapes
	memory  *scrapeMemory

	backfillPending func() bool // May be nil.

	scrapes, failures prometheus.Counter

	// The state at the last call of Scraper.makeUpForMoves.
	assignment *assignment
	targets    keySets
	hasPeers   bool // Whether another node has ever participated.
}

func newMakeUpScraper(o Options, manager *scrape.Manager, first *firstScrapes, memory *scrapeMemory) *makeUpScraper {
	metrics := promauto.With(o.Registerer)
	return &makeUpScraper{
		manager: manager, source: o.Source, logger: o.Logger, first: first, memory: memory, backfillPending: o.BackfillPending,
		scrapes: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_make_ups_total",
			Help: "Total number of scrapes ahead of schedule, of targets that missed a scrape while they moved to this node.",
		}),
		failures: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_scrape_make_up_failures_total",
			Help: "Total number of times that this node could not check for or start the make-up scrapes of moved targets.",
		}),
	}
}

// makeUpForMoves starts the make-up scrapes for targets that this node has gained through a new
// assignment or by starting. A target that discovery or a reload adds has not moved, and neither
// has any target of a single-node cluster. It must be called by runAssignment with every set of
// targets that is sent to the scrape manager.
func (s *Scraper) makeUpForMoves(current *assignment, targets keySets) {
	m := s.makeUps
	reassigned, before := current != m.assignment, m.targets
	m.assignment, m.targets = current, targets
	m.hasPeers = m.hasPeers || s.anyParticipant(false)
	if !reassigned || !m.hasPeers || m.source == nil {
		return
	}
	moved := map[uint64]bool{}
	for job, hashes := range targets {
		for hash := range hashes {
			if !before[job][hash] {
				moved[hash] = true
			}
		}
	}
	if len(moved) > 0 {
		s.running.Go(func() { m.run(s.ctx, moved) })
	}
}

// run makes up for the missed scrapes of the targets with the given hashes. It handles the targets
// as their loops appear, so that a scrape pool that fails to start does not delay the others.
func (m *makeUpScraper) run(ctx context.Context, moved map[uint64]bool) {
	var scrapes sync.WaitGroup
	var report sync.Once
	fail := func(err error) {
		if err == nil || ctx.Err() != nil || errors.Is(err, prompatch.ErrLoopStopped) {
			return
		}
		report.Do(func() {
			m.failures.Inc()
			m.logger.Warn("Failed to make up for missed scrapes; the moved targets continue on schedule", "err", err)
		})
	}
	defer scrapes.Wait()
	deadline := time.Now().Add(loopStartTimeout)
	// A loop never appears if its target has moved on, so the polling slows down.
	for wait := time.Duration(managerReloadInterval) / 2; len(moved) > 0 && time.Now().Before(deadline); wait += wait / 4 {
		if cluster.Sleep(ctx, wait); ctx.Err() != nil {
			return
		}
		missed, err := m.findMissed(ctx, moved)
		fail(err)
		for i, s := range missed {
			delay := time.Duration(i) * min(makeUpSpacing, makeUpSpread/time.Duration(len(missed)))
			scrapes.Go(func() {
				cluster.Sleep(ctx, max(delay, time.Until(s.overdue)))
				fail(m.makeUp(ctx, s))
			})
		}
	}
}

// missedScrape is a scheduled scrape that is not in storage.
type missedScrape struct {
	loop prompatch.ScrapeLoop
	due  time.Time
	// overdue is when the previous owner, which may still be running, should have committed it.
	overdue time.Time
}

// slotEnd returns the time after which it is too late to make up for the scrape.
func (s missedScrape) slotEnd() time.Time { return s.due.Add(s.loop.Interval / 2) }

// findMissed returns the missed scrapes of the moved targets, the most urgent first. It removes the
// targets that it has checked from moved.
func (m *makeUpScraper) findMissed(ctx context.Context, moved map[uint64]bool) (missed []missedScrape, err error) {
	loops, err := prompatch.ScrapeLoops(m.manager)
	b := labels.NewBuilder(labels.EmptyLabels())
	for _, loop := range loops {
		hash := targetHash(b, loop.Target)
		if !moved[hash] {
			continue
		}
		delete(moved, hash)
		s := missedScrape{loop: loop, due: loop.NextScrape().Add(-loop.Interval)}
		if !time.Now().Before(s.slotEnd()) {
			continue
		}
		if isMissed, took, queryErr := m.isMissed(ctx, s); queryErr != nil {
			err = queryErr
		} else if isMissed {
			s.overdue = s.due.Add(min(took+commitDelay, loop.Interval/3))
			missed = append(missed, s)
		}
	}
	slices.SortFunc(missed, func(a, b missedScrape) int { return a.slotEnd().Compare(b.slotEnd()) })
	return missed, err
}

// makeUp scrapes the target, unless the previous owner's scrape has arrived or it is too late.
func (m *makeUpScraper) makeUp(ctx context.Context, s missedScrape) error {
	if missed, _, err := m.isMissed(ctx, s); !missed || ctx.Err() != nil || !time.Now().Before(s.slotEnd()) {
		return err
	}
	if m.backfillPending != nil && m.backfillPending() {
		return nil // Scrape slots do not apply to a backfill, so both scrapes could be stored.
	}
	release, ok := m.first.claim(s.loop.Target)
	if !ok {
		return nil
	}
	defer release()
	// A shutdown must not cancel the request, because the target would be reported as down.
	if err := s.loop.Scrape(context.WithValue(context.WithoutCancel(ctx), makeUpKey{}, m.memory.meter(s.loop))); err != nil {
		return err
	}
	m.scrapes.Inc()
	return nil
}

// isMissed reports whether the target was scraped before the slot of s, but not since. It also
// returns the duration of the last scrape. Failed scrapes count too, because they store up == 0.
func (m *makeUpScraper) isMissed(ctx context.Context, s missedScrape) (missed bool, took time.Duration, err error) {
	last, took, err := m.lastScrape(ctx, s.loop.Target, s.due.Add(-max(makeUpLookback, 3*s.loop.Interval)))
	if err != nil {
		return false, 0, fmt.Errorf("query the last scrape of %s: %w", s.loop.Target.URL().Redacted(), err)
	}
	return !last.IsZero() && last.Before(s.due.Add(-s.loop.Interval/2)), took, nil
}

// lastScrape returns the time and the duration of the last stored scrape of t by any node. The time
// is zero if there is none after since.
func (m *makeUpScraper) lastScrape(ctx context.Context, t *scrape.Target, since time.Time) (at time.Time, took time.Duration, err error) {
	q, err := m.source.Querier(since.UnixMilli(), time.Now().UnixMilli())
	if err != nil {
		return at, 0, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	matchers := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, "scrape_duration_seconds")}
	t.LabelsRange(func(l labels.Label) {
		matchers = append(matchers, labels.MustNewMatcher(labels.MatchEqual, l.Name, l.Value))
	})
	set := q.Select(ctx, false, nil, matchers...)
	for set.Next() {
		if set.At().Labels().Len() != len(matchers) {
			continue // Another target, with additional labels.
		}
		it := set.At().Iterator(nil)
		for it.Next() == chunkenc.ValFloat {
			if ms, seconds := it.At(); !value.IsStaleNaN(seconds) {
				at, took = time.UnixMilli(ms), time.Duration(seconds*float64(time.Second))
			}
		}
		return at, took, it.Err()
	}
	return at, 0, set.Err()
}

// makeUpKey is the context key that marks a make-up scrape. Its value is the *meteredLoop, which
// may be nil.
type makeUpKey struct{}

// firstScrapes keeps the make-up scrape of a target from overlapping with a scheduled one, because
// they share the scrape cache. A make-up scrape runs only if it is the first scrape of its target.
type firstScrapes struct {
	// Maps a weak.Pointer[scrape.Target] to a channel that is closed when the make-up scrape is over.
	// The channel is nil if a scheduled scrape was first.
	byTarget sync.Map
}

// claim reports whether t has not been scraped yet. If so, scheduled scrapes wait for release.
func (f *firstScrapes) claim(t *scrape.Target) (release func(), ok bool) {
	done := make(chan struct{})
	return func() { close(done) }, f.loadOrStore(t, done) == done
}

// await must be called at the start of every scrape, with the context of its appender. For a
// scheduled scrape, it waits for a make-up scrape that is running, which the scrape timeout and the
// commit timeout limit.
func (f *firstScrapes) await(ctx context.Context, t *scrape.Target) {
	if done := f.loadOrStore(t, nil); done != nil && ctx.Value(makeUpKey{}) == nil {
		<-done
	}
}

func (f *firstScrapes) loadOrStore(t *scrape.Target, done chan struct{}) chan struct{} {
	key := weak.Make(t)
	actual, loaded := f.byTarget.LoadOrStore(key, done)
	if !loaded {
		// The scrape manager does not report when it is finished with a target.
		runtime.AddCleanup(t, f.byTarget.Delete, any(key))
	}
	return actual.(chan struct{})
}
