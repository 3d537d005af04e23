// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package query

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/prometheus/promql"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/querystats"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

// stallTime is how long a user query waits for one response of object storage or of a remote-read
// endpoint before it stops counting toward --query.max-concurrency. Healthy storage responds
// sooner, so the limit holds for queries that make progress. Rule queries do not wait that long,
// because there is only a bounded number of them.
const stallTime = time.Second

// tracker is the engine's queue. Users and rules each have maxConcurrent slots, so a rule never
// waits for a dashboard.
type tracker struct {
	file         *activeFile
	users, rules chan struct{}

	mu      sync.Mutex
	lastID  int
	permits map[int]*permit
}

// NewTracker returns the promql.EngineOpts.ActiveQueryTracker for an Engine. Its file is in dir.
func NewTracker(dir string, maxConcurrent int, logger *slog.Logger) (promql.QueryTracker, error) {
	file, err := openActiveFile(dir, 2*maxConcurrent, logger)
	if err != nil {
		return nil, err
	}
	return &tracker{
		file: file, permits: map[int]*permit{},
		users: make(chan struct{}, maxConcurrent), rules: make(chan struct{}, maxConcurrent),
	}, nil
}

// Close implements promql.QueryTracker.
func (t *tracker) Close() error { return t.file.list.Close() }

// GetMaxConcurrent implements promql.QueryTracker.
func (t *tracker) GetMaxConcurrent() int { return cap(t.users) }

// The engine also takes a slot to parse a query. Listing that in the file would cost more than the
// parsing, so those slots have no permit, and share one ID. Rules are parsed without a slot, so that
// they wait only once they are listed as active.
const parsingUser, parsingRule = -1, -2

// Insert implements promql.QueryTracker. It fills in the permit in ctx, if there is one.
func (t *tracker) Insert(ctx context.Context, query string) (int, error) {
	p, executing := ctx.Value(permitKey{}).(*permit)
	slots := t.users
	if read := readbudget.FromContext(ctx); read == nil || read.IsRule() {
		if !executing {
			return parsingRule, nil
		}
		slots = t.rules
	}
	if err := querystats.TakeSlot(ctx, slots); err != nil {
		return 0, err
	}
	if !executing {
		return parsingUser, nil
	}
	if slots == t.rules {
		awaitCPU(ctx)
	}
	index, err := t.file.insert(ctx, query)
	if err != nil {
		<-slots
		return 0, err
	}
	p.free = sync.OnceFunc(func() {
		t.file.delete(index)
		<-slots
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastID++
	t.permits[t.lastID] = p
	return t.lastID, nil
}

// awaitCPU waits for the first time slice of a query without occupying a thread. Many rule groups
// start on the same beat, and handing a thread over costs as much as a small rule.
func awaitCPU(ctx context.Context) {
	task, recorded := cpu.TaskFromContext(ctx), querystats.FromContext(ctx)
	if task.IsContended() {
		recorded.SetQueued(true)
		task.Yield(ctx)
		recorded.SetQueued(false)
	}
}

// Delete implements promql.QueryTracker.
func (t *tracker) Delete(id int) {
	switch id {
	case parsingUser:
		<-t.users
	case parsingRule:
	default:
		t.mu.Lock()
		defer t.mu.Unlock()
		t.permits[id].release()
		delete(t.permits, id)
	}
}

// permit is the slot of one query in the tracker.
type permit struct{ free func() }

type permitKey struct{}

// release returns the slot, unless that has happened. A stalled query does not take it again when it
// resumes, because its new holder may be waiting for the query's memory.
func (p *permit) release() {
	if p.free != nil {
		p.free()
	}
}
