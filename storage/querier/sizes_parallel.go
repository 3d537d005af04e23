// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import (
	"context"
	"fmt"
	"sync"

	"github.com/deucaliondb/deucalion/internal/cpu"
	"github.com/deucaliondb/deucalion/storage/querystats"
)

const (
	// The older half of a scan is at most sizeBatches ahead, each of about sizeBatchBytes.
	sizeBatches, sizeBatchBytes = 4, 256 << 10
	// sizeEntryBytes is the memory of a CardinalitySeries without its labels.
	sizeEntryBytes = 64
	// minParallelSources is the number of sources from which copying the labels pays off.
	minParallelSources = 3
)

// scanInParallel scans the older and the newer half of the sources concurrently, if a CPU is idle,
// and merges the results. It calls visit on the calling goroutine.
func scanInParallel(ctx context.Context, sources []*Source, scan func(context.Context, []*Source, visitSize) error, visit visitSize) error {
	task := cpu.TaskFromContext(ctx)
	task.Yield(ctx)
	if len(sources) < minParallelSources || task.Widen(2) < 2 {
		return scan(ctx, sources, visit)
	}
	defer task.Widen(1)
	var worker sync.WaitGroup
	defer worker.Wait() // The caller closes the sources.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	half := (len(sources) + 1) / 2
	older := &sizeQueue{batches: make(chan []CardinalitySeries, sizeBatches)}
	worker.Go(querystats.Worker(ctx, func() {
		older.fill(ctx, func(add visitSize) error { return scan(ctx, sources[:half], add) })
	}))
	if err := scan(ctx, sources[half:], func(s *CardinalitySeries) error { return older.visitThrough(s, visit) }); err != nil {
		return err
	}
	for ; older.more(); older.rest = older.rest[1:] {
		if err := visit(&older.rest[0]); err != nil {
			return err
		}
	}
	return older.err
}

// sizeQueue passes sorted series from one goroutine to another.
type sizeQueue struct {
	batches chan []CardinalitySeries
	err     error               // Valid once batches is closed.
	rest    []CardinalitySeries // Used only by the receiver.
}

// fill sends the series of a scan, and closes the queue.
func (q *sizeQueue) fill(ctx context.Context, scan func(visitSize) error) {
	defer close(q.batches)
	defer func() {
		if r := recover(); r != nil { // Only the request fails, as it would on its own goroutine.
			q.err = fmt.Errorf("scan series: %v", r)
		}
	}()
	var batch []CardinalitySeries
	var bytes uint64
	send := func() error {
		select {
		case q.batches <- batch:
			batch, bytes = make([]CardinalitySeries, 0, cap(batch)), 0
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	q.err = scan(func(s *CardinalitySeries) error {
		owned := *s
		owned.Labels = s.Labels.Copy()
		batch = append(batch, owned)
		bytes += sizeEntryBytes + s.Labels.ByteSize()
		if bytes < sizeBatchBytes {
			return nil
		}
		return send()
	})
	if q.err == nil && len(batch) > 0 {
		q.err = send()
	}
}

// more waits until q.rest has a series, or returns false at the end.
func (q *sizeQueue) more() bool {
	if len(q.rest) == 0 {
		q.rest = <-q.batches
	}
	return len(q.rest) > 0
}

// visitThrough visits the queued series that precede s, and then s together with its queued part.
func (q *sizeQueue) visitThrough(s *CardinalitySeries, visit visitSize) error {
	for q.more() {
		queued := &q.rest[0]
		order := compare(queued.Labels, s.Labels)
		if order > 0 {
			break
		}
		q.rest = q.rest[1:]
		if order == 0 {
			s.First = min(s.First, queued.First)
			s.Chunks += queued.Chunks
			s.ChunkBytes += queued.ChunkBytes
			s.IndexEntries += queued.IndexEntries
			break
		}
		if err := visit(queued); err != nil {
			return err
		}
	}
	return visit(s)
}
