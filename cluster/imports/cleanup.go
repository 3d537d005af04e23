// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
)

// cleanupLoop periodically deletes the imports that are no longer needed, until ctx is done.
func (m *Importer) cleanupLoop(ctx context.Context) {
	for cluster.Sleep(ctx, cleanupInterval); ctx.Err() == nil; cluster.Sleep(ctx, cleanupInterval) {
		m.cleanup()
	}
}

func (m *Importer) cleanup() {
	es, err := os.ReadDir(m.dir)
	if err != nil {
		m.logger.Error("Failed to list the imports directory", "err", err)
		return
	}
	for _, e := range es {
		id := e.Name()
		if strings.HasSuffix(id, uploadSuffix) || !m.obsolete(id) {
			continue
		}
		m.logger.Info("Removing the files of an import that is no longer needed", "id", id)
		m.drop(id)
		m.mu.Lock()
		delete(m.lastUsed, id)
		delete(m.indexes, id)
		m.mu.Unlock()
	}
}

// obsolete reports whether the files of an import can be deleted.
func (m *Importer) obsolete(id string) bool {
	m.mu.Lock()
	used, known := m.lastUsed[id]
	if !known {
		m.lastUsed[id] = time.Now()
	}
	busy := m.fetches[id] != nil || m.runningID.Load() == id
	m.mu.Unlock()
	if busy || m.cluster.RecentlyFetched(filesKind, id) {
		return false
	}
	index, ok := m.logIndex(id)
	if !ok {
		// A leader without a quorum can hold an uncommitted import entry for a long time. It keeps
		// the files while it has unapplied entries, so the other nodes can safely delete theirs.
		return known && time.Since(used) > orphanRetention && m.cluster.AllApplied()
	}
	return m.cluster.IsCompacted(index)
}
