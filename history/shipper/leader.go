// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// diskFullLogInterval spaces the log messages about a full disk, which fails every task at every retry.
const diskFullLogInterval = 5 * time.Minute

// leader holds the state of one leadership term. Only the goroutine of that term may use it.
type leader struct {
	*shipper
	term   uint64 // Fences all writes to the catalog.
	store  objstore.Bucket
	labels labels.Labels // The external labels. Like scope, they do not change while a task runs.
	scope  bucket.Scope
	// uncertain reports that a commit failed and may still be applied.
	uncertain bool
	// failedComparisons counts consecutive failures; see maxFailedComparisons.
	failedComparisons int
	// notBefore delays the retries of tasks, and of single blocks within a task.
	notBefore map[any]time.Time
	failedAt  map[ulid.ULID]time.Time
	// current is the version that the running task sees. resting holds the version in which a task
	// last found no work.
	current version
	resting map[string]version
	// postponed is the latest rewrite that did not fit on the disk, and postponedErr is its error.
	postponed    blockTask
	postponedErr error

	record  recordState
	listing listingState
}

func newLeader(s *shipper, term uint64) *leader {
	return &leader{shipper: s, term: term, notBefore: map[any]time.Time{}, failedAt: map[ulid.ULID]time.Time{}, resting: map[string]version{}}
}

// task is a recurring leader task. Each call of run does one unit of work, and returns more if it
// should be called again immediately.
type task struct {
	name string
	run  func(term context.Context, c bucket.Catalog) (more bool, err error)
}

// lead runs the tasks in turn until the leadership term is over.
func (s *shipper) lead(term context.Context, number uint64) {
	l := newLeader(s, number)
	defer s.clearErrors()
	tasks := []task{
		{"record changes", l.foldChanges},
		{recordTask, l.syncRecord},
		{"list blocks", l.reconcile},
		{"compare marked blocks", l.compareDisputed},
		{"upload", l.uploadNext},
		{"upload again", l.uploadDirty},
		{"verify blocks", l.verifySuspect},
		{matchTask, l.matchDeletes},
		{"match expired series", l.matchExpired},
		// The remaining tasks need a recent owner record, and the earlier ones may have taken hours.
		{recordTask, l.syncRecord},
		{"delete blocks", l.sweep},
		{compactTask, l.compact},
	}
	for term.Err() == nil {
		busy, backlog := false, false
		for _, t := range tasks {
			// One step of a compaction can take hours. If the other tasks got only one step in between,
			// uploads and deletions would fall behind for as long as there are blocks to rewrite.
			yields := t.name == compactTask && backlog
			if term.Err() != nil || yields || !l.due(t.name) || l.rests(t.name) {
				continue
			}
			more, failed := l.run(term, t)
			busy, backlog = busy || more, backlog || more && !failed
		}
		if !busy {
			timeutil.Sleep(term, pollInterval)
		}
	}
}

// run calls a task once, and records its error. It reports whether the task has more work.
func (l *leader) run(term context.Context, t task) (more, failed bool) {
	l.current = l.version()
	c, ready, err := l.prepare(term)
	if ready {
		more, err = t.run(term, c)
	}
	l.setError(t.name, err)
	if err != nil && term.Err() == nil {
		l.metrics.failures.Inc()
		l.logFailure(t, err)
		// With more, the task has delayed only the failed block, and continues with the others.
		if !more {
			l.delay(t.name, retryInterval)
		}
	}
	return more, err != nil
}

func (l *leader) logFailure(t task, err error) {
	if errors.Is(err, durable.ErrDiskFull) {
		const key = "log a full disk"
		if !l.due(key) {
			return
		}
		l.delay(key, diskFullLogInterval)
	}
	l.opts.Logger.Warn("Object storage task failed, will retry", "task", t.name, "err", err)
}

// prepare returns the catalog for the next task. ready is false while no task may run.
func (l *leader) prepare(term context.Context) (c bucket.Catalog, ready bool, err error) {
	if !l.majorityHasBucket() {
		return c, false, nil
	}
	if l.labels = l.opts.Labels(); l.labels.IsEmpty() {
		return c, false, ErrNoLabels
	}
	l.scope = bucket.ScopeOf(l.labels)
	b, err := l.open()
	if err != nil {
		return c, false, err
	}
	l.store = observedBucket{b, &l.access}
	if err := l.initialize(term); err != nil {
		return c, false, err
	}
	c, err = l.catalog.Get()
	return c, err == nil, err
}
