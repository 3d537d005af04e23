// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// cleanupLoop periodically deletes the imports that are no longer needed, until ctx is done.
func (m *Importer) cleanupLoop(ctx context.Context) {
	for timeutil.Sleep(ctx, cleanupInterval); ctx.Err() == nil; timeutil.Sleep(ctx, cleanupInterval) {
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
		isUpload := strings.HasSuffix(id, uploadSuffix)
		if isUpload || !m.obsolete(id) {
			continue
		}
		m.remove(id)
	}
}

// remove deletes the files of an import and forgets it.
func (m *Importer) remove(id string) {
	m.logger.Info("Removing the files of an import that is no longer needed", "id", id)
	if x, err := m.list(id); err == nil {
		m.fsm.Storage().DiscardPreloaded(x.Blocks)
	}
	m.drop(id)
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.lastUsed, id)
	delete(m.applied, id)
}

func (m *Importer) busyLocked(id string) bool {
	return m.fetches[id] != nil || m.runningID.Load() == id
}

const (
	abortTimeout = 3 * time.Second
)

// abort deletes the files of an import that was never proposed from the other members, because each
// retry would otherwise leave another copy there. A member that misses the call deletes its copy
// after orphanRetention.
func (m *Importer) abort(id string) {
	ctx, cancel := context.WithTimeout(m.cluster.Life.Context(), abortTimeout)
	defer cancel()
	var wg sync.WaitGroup
	for _, member := range m.cluster.Roster.Servers() {
		if member != m.cluster.ID() && m.cluster.Roster.Alive(member) {
			wg.Go(func() { _, _ = protocol.ImportAbortCall.Do(ctx, m.cluster.RPC, member, id) })
		}
	}
	wg.Wait()
}

func (m *Importer) handleAbort(_ context.Context, id string) (none struct{}, err error) {
	m.mu.Lock()
	_, known := m.lastUsed[id]
	_, applied := m.applied[id]
	busy := m.busyLocked(id)
	m.mu.Unlock()
	if known && !applied && !busy {
		m.remove(id)
	}
	return none, nil
}

// obsolete reports whether the files of an import can be deleted.
func (m *Importer) obsolete(id string) bool {
	m.mu.Lock()
	used, known := m.lastUsed[id]
	if !known {
		m.lastUsed[id] = time.Now()
	}
	busy := m.busyLocked(id)
	m.mu.Unlock()
	if busy || m.cluster.Maintenance.RecentlyFetched(filesKind, id) {
		return false
	}
	index, ok := m.logIndex(id)
	if !ok {
		// A leader without a quorum can hold an uncommitted import entry for a long time. It keeps
		// the files while it has unapplied entries, so the other nodes can safely delete theirs.
		abandoned := known && time.Since(used) > orphanRetention
		return abandoned && m.cluster.AllApplied()
	}
	return m.cluster.Log.IsCompacted(index)
}
