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

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	// unknownKeep is how long the files of an import stay that this node has not met in its log. The proposal of such
	// a one has long failed.
	unknownKeep = time.Hour
	tidyEvery   = time.Minute

	// Waits between attempts that fail.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
)

var errNoImport = errors.New("no member has its files any more")

// Ensure implements fsm.ImportFiles. The applier waits in it: an entry that a node skipped would make it differ.
func (m *Importer) Ensure(ctx context.Context, index uint64, x entry.Import) (string, error) {
	m.touch(x.ID)
	defer m.waiting.Set(0)
	for wait := retryMin; ; wait = min(2*wait, retryMax) {
		here, err := m.here(x)
		if err == nil && !here {
			m.waiting.Set(1)
			if wait == retryMin { // once
				m.logger.Warn("The log has an import whose blocks are not here; nothing is applied until they are", "id", x.ID, "index", index, "bytes", x.Bytes())
			}
			err = m.fetchHere(ctx, x)
		}
		switch {
		case err == nil:
			return m.note(x.ID, index), nil
		case ctx.Err() != nil || m.cluster.Context().Err() != nil:
			return "", errors.Join(err, cluster.ErrStopped)
		case errors.Is(err, wire.ErrGone):
			return "", fmt.Errorf("%w: %w", errNoImport, err)
		}
		m.waiting.Set(1)
		m.logger.Error("The blocks of an import have not come or cannot be read, trying again", "id", x.ID, "index", index, "err", err,
			"advice", durable.Advice(err, filepath.Dir(m.dir)), "wait", wait)
		cluster.Sleep(m.cluster.Context(), wait)
	}
}

// fetchHere asks all other members. Until all files have come, this node gives none of them to others.
func (m *Importer) fetchHere(ctx context.Context, x entry.Import) error {
	var from []string
	for _, id := range m.cluster.Servers() {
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
	f, mine := m.fetch(x, from)
	select {
	case <-f.done:
		if f.err != nil && !mine {
			return fmt.Errorf("by another's request: %s", f.err) // hides wire.ErrGone: not all were asked
		}
		return f.err
	case <-ctx.Done():
		return ctx.Err()
	case <-m.cluster.Context().Done():
		return cluster.ErrStopped
	}
}

// note remembers the index of an import and returns its directory. It is written down in the background, for the applier
// does not wait for a disk. A crash before that does no harm: the entry is applied again.
func (m *Importer) note(id string, index uint64) string {
	m.mu.Lock()
	m.indexes[id] = index
	m.mu.Unlock()
	m.cluster.Go(func(ctx context.Context) { m.mark(ctx, id, index) })
	return m.path(id)
}

func (m *Importer) mark(ctx context.Context, id string, index uint64) {
	for wait := retryMin; ctx.Err() == nil; wait = min(2*wait, retryMax) {
		err := durable.ReplaceFile(filepath.Join(m.path(id), indexFile), strconv.AppendUint(nil, index, 10))
		if err == nil || errors.Is(err, os.ErrNotExist) { // its files are gone meanwhile
			return
		}
		m.logger.Error("Cannot note the index of an import, trying again", "id", id, "index", index, "err", err, "wait", wait)
		cluster.Sleep(ctx, wait)
	}
}

func (m *Importer) marked(id string) (index uint64, ok bool) {
	m.mu.Lock()
	index, ok = m.indexes[id]
	m.mu.Unlock()
	if ok {
		return index, true
	}
	b, err := os.ReadFile(filepath.Join(m.path(id), indexFile))
	if durable.Refused(err) {
		return math.MaxUint64, true // it may be anywhere
	}
	if err != nil {
		return 0, false
	}
	index, err = strconv.ParseUint(strings.TrimSpace(string(b)), 10, 64)
	return index, err == nil
}

// tidy removes what no log needs any more, until ctx ends.
func (m *Importer) tidy(ctx context.Context) {
	for cluster.Sleep(ctx, tidyEvery); ctx.Err() == nil; cluster.Sleep(ctx, tidyEvery) {
		m.tidyOnce()
	}
}

func (m *Importer) tidyOnce() {
	es, err := os.ReadDir(m.dir)
	if err != nil {
		m.logger.Error("Cannot look at the files of imports", "err", err)
		return
	}
	for _, e := range es {
		id := e.Name()
		if strings.HasSuffix(id, uploadSuffix) || !m.obsolete(id) {
			continue
		}
		m.logger.Info("Removing the files of an import", "id", id)
		m.drop(id)
		m.mu.Lock()
		delete(m.used, id)
		delete(m.indexes, id)
		m.mu.Unlock()
	}
}

// obsolete tells whether the files of an import are of no use any more.
func (m *Importer) obsolete(id string) bool {
	m.mu.Lock()
	used, known := m.used[id]
	if !known {
		m.used[id] = time.Now()
	}
	busy := m.fetches[id] != nil || m.own.Load() == id
	m.mu.Unlock()
	if busy || m.cluster.FetchedLately(kind, id) {
		return false
	}
	index, ok := m.marked(id)
	if !ok {
		// A leader without a quorum may have had its entry for long; it keeps the files, and so the others can do without.
		return known && time.Since(used) > unknownKeep && m.cluster.AllApplied()
	}
	return m.cluster.Forgotten(index)
}
