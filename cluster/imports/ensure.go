// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v7"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// orphanRetention is how long to keep the files of an import that has not appeared in the log.
	// By then its proposal has long since failed.
	orphanRetention = time.Hour
	cleanupInterval = time.Minute

	// unknownIndex stands for an unreadable log index, and never counts as compacted.
	unknownIndex = math.MaxUint64

	// Bounds of the exponential backoff between failed attempts.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
)

var errFilesGone = errors.New("no member has the import's files anymore")

// Ensure implements fsm.ImportFiles. It blocks the apply goroutine until the import's files are on
// the local disk, because a node that skipped the entry would diverge.
func (m *Importer) Ensure(ctx context.Context, index uint64, x entry.Import) (string, error) {
	m.touch(x.ID)
	defer m.waiting.Set(0)
	firstAttempt := true
	err := progress.RetryLoop(m.cluster.Life.Context(), progress.Doubling(retryMin, retryMax), func() error {
		present, err := m.hasFiles(x)
		if err == nil && !present {
			m.waiting.Set(1)
			if firstAttempt {
				m.logger.Warn("Blocks of a committed import are missing; applying entries is paused until they have been fetched",
					"id", x.ID, "index", index, "bytes", x.Bytes())
			}
			err = m.fetchFromPeers(ctx, x)
		}
		if ctx.Err() != nil || errors.Is(err, transport.ErrGone) {
			return backoff.Permanent(err)
		}
		return err
	}, func(err error, wait time.Duration) {
		firstAttempt = false
		m.waiting.Set(1)
		m.logger.Error("Failed to fetch or read the blocks of an import; will retry", "id", x.ID, "index", index, "err", err,
			"advice", durable.Advice(err, filepath.Dir(m.dir)), "wait", wait)
	})
	switch {
	case err == nil:
		return m.recordIndex(x, index), nil
	case ctx.Err() != nil || m.cluster.Life.Context().Err() != nil:
		return "", errors.Join(err, cluster.ErrStopped)
	}
	return "", fmt.Errorf("%w: %w", errFilesGone, errors.Join(err, m.repairIfSuperseded(ctx, index)))
}

// fetchFromPeers fetches the files of x from any other member. It first removes the list file, so
// that this node does not serve the import until it is complete.
func (m *Importer) fetchFromPeers(ctx context.Context, x entry.Import) error {
	var from []string
	for _, id := range m.cluster.Roster.Servers() {
		if id != m.cluster.ID() {
			from = append(from, id)
		}
	}
	if from == nil {
		return errors.New("raft is starting")
	}
	if err := os.Remove(filepath.Join(m.path(x.ID), listFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, started := m.startFetch(x, from, true)
	select {
	case <-f.done:
		if f.err != nil && !started {
			// Does not wrap transport.ErrGone, because that fetch may not have tried every member.
			return fmt.Errorf("fetch started by another request failed: %s", f.err)
		}
		return f.err
	case <-ctx.Done():
		return ctx.Err()
	case <-m.cluster.Life.Context().Done():
		return cluster.ErrStopped
	}
}

// recordIndex records the log index of an import and returns its directory. The index is persisted
// in the background, because the apply goroutine must not wait for the disk. A crash before then is
// harmless, because the entry is applied again.
func (m *Importer) recordIndex(x entry.Import, index uint64) string {
	id := x.ID
	m.mu.Lock()
	m.applied[id] = disk.Import{ID: id, Index: index, Blocks: x.Blocks}
	m.mu.Unlock()
	m.cluster.Life.Go(func(ctx context.Context) { m.persistIndex(ctx, id, index) })
	return m.path(id)
}

// persistIndex writes the index file of an import, retrying until it succeeds or ctx is done.
func (m *Importer) persistIndex(ctx context.Context, id string, index uint64) {
	_ = progress.RetryLoop(ctx, progress.Doubling(retryMin, retryMax), func() error {
		err := durable.ReplaceFile(filepath.Join(m.path(id), indexFile), strconv.AppendUint(nil, index, 10))
		if errors.Is(err, os.ErrNotExist) { // The import has been deleted in the meantime.
			return nil
		}
		return err
	}, func(err error, wait time.Duration) {
		m.logger.Error("Failed to persist the log index of an import; will retry", "id", id, "index", index, "err", err, "wait", wait)
	})
}

// logIndex returns the log index of an import. ok is false if the import has not been applied.
func (m *Importer) logIndex(id string) (index uint64, ok bool) {
	m.mu.Lock()
	x, ok := m.applied[id]
	m.mu.Unlock()
	if ok {
		return x.Index, true
	}
	b, err := os.ReadFile(filepath.Join(m.path(id), indexFile))
	if durable.IsSystemError(err) || durable.IsReadFailure(err) {
		return unknownIndex, true
	}
	if err != nil {
		return 0, false
	}
	index, err = strconv.ParseUint(strings.TrimSpace(string(b)), 10, 64)
	return index, err == nil
}
