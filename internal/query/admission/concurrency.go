// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"context"
	"sync"
	"time"

	"github.com/prometheus/prometheus/promql"
)

// stallTime is how long a user query waits for one response of object storage or of a remote-read
// endpoint before it stops counting toward --query.max-concurrency. Healthy storage responds
// sooner, so the limit holds for queries that make progress. Rule queries do not wait that long,
// because there is only a bounded number of them.
const stallTime = time.Second

// permits holds the shares of the concurrency limits that one query has taken.
type permits struct {
	mu       sync.Mutex
	releases []func()
}

type permitsKey struct{}

// add registers the function that returns a permit. The result calls it, unless that has happened.
func (p *permits) add(release func()) func() {
	release = sync.OnceFunc(release)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.releases = append(p.releases, release)
	return release
}

// release returns all permits. A stalled query does not take them again when it resumes, because
// their new holders may be waiting for its memory.
func (p *permits) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, release := range p.releases {
		release()
	}
}

// tracker adds the entry of a query in the engine's tracker to the permits in its context, so that
// the entry can be deleted before the query has finished.
type tracker struct {
	promql.QueryTracker

	mu       sync.Mutex
	lastID   int
	releases map[int]func()
}

// Insert implements promql.QueryTracker.
func (t *tracker) Insert(ctx context.Context, query string) (int, error) {
	index, err := t.QueryTracker.Insert(ctx, query)
	if err != nil {
		return 0, err
	}
	release := func() { t.QueryTracker.Delete(index) }
	if p, ok := ctx.Value(permitsKey{}).(*permits); ok {
		release = p.add(release)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastID++
	t.releases[t.lastID] = release
	return t.lastID, nil
}

// Delete implements promql.QueryTracker.
func (t *tracker) Delete(id int) {
	t.mu.Lock()
	release := t.releases[id]
	delete(t.releases, id)
	t.mu.Unlock()
	release()
}
