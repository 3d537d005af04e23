// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

const (
	// fetchStallTimeout is how long a download from one node is retried without progress. The
	// member then tries the next node or, during distribution, fails the import.
	fetchStallTimeout = 3 * time.Second
)

// distribute makes the other members fetch the files of x. It succeeds once all live members, and
// at least a quorum of voters, have them on disk.
//
// A member at the critical disk level counts as down, because it does not replicate the entry until
// it has space again. A member that is only low would replicate it, and then wait for space while it
// applies the entry, ahead of the entries that could free its disk.
func (m *Importer) distribute(ctx context.Context, x entry.Import) error {
	if len(x.Blocks) == 0 {
		return nil
	}
	ids, voters := m.cluster.Roster.Servers(), m.cluster.Roster.Voters()
	_, errs := peers.AskAll(ids, func(id string) (struct{}, error) {
		if id == m.cluster.ID() {
			return struct{}{}, nil
		}
		return protocol.ImportFetchCall.Do(ctx, m.cluster.RPC, m.cluster.Roster.Alive, id, protocol.ImportFetchRequest{Import: x, From: m.cluster.ID()})
	})
	have := 0
	var failed, full []error
	reports := m.cluster.Roster.Reports()
	for i, id := range ids {
		switch {
		case errs[i] == nil && slices.Contains(voters, id):
			have++
		case errs[i] == nil, errors.Is(errs[i], transport.ErrDead):
		case reports[id].Disk == disk.Critical.String():
			full = append(full, fmt.Errorf("node %s: %w", id, errs[i]))
		default:
			failed = append(failed, fmt.Errorf("node %s: %w", id, errs[i]))
		}
	}
	hasQuorum := have >= peers.Majority(len(voters))
	if !hasQuorum {
		failed = append(failed, full...)
	}
	if len(failed) > 0 {
		return fmt.Errorf("import aborted because not all members could fetch the blocks: %w", errors.Join(failed...))
	}
	if !hasQuorum {
		return fmt.Errorf("%w: import aborted because only %d of %d voters have the blocks", cluster.ErrNoLeader, have, len(voters))
	}
	return nil
}

// handleFetch handles a peer's request to fetch the files of an import.
func (m *Importer) handleFetch(ctx context.Context, r protocol.ImportFetchRequest) (none struct{}, err error) {
	if err := r.Import.Check(); err != nil {
		return none, err
	}
	m.touch(r.Import.ID)
	if _, err := m.list(r.Import.ID); err == nil {
		return none, nil
	}
	f, _ := m.startFetch(r.Import, []string{r.From}, false)
	defer progress.Follow(ctx, &f.tracker)()
	select {
	case <-f.done:
		return none, f.err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}

// fetch is a download in progress.
type fetch struct {
	done    chan struct{}
	err     error // Valid after done is closed.
	tracker progress.Tracker
}

// startFetch starts downloading the files of x from one of the given nodes. If a download is
// already running, possibly from other nodes, it returns that download and false. done may never be
// closed if this node is stopping. blocksLog is set if log entries wait for the download.
func (m *Importer) startFetch(x entry.Import, from []string, blocksLog bool) (f *fetch, started bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f := m.fetches[x.ID]; f != nil {
		return f, false
	}
	f = &fetch{done: make(chan struct{})}
	m.fetches[x.ID] = f
	m.cluster.Life.Go(func(ctx context.Context) {
		ctx = progress.With(ctx, &f.tracker)
		if f.err = m.fetchFrom(ctx, x, from, blocksLog); f.err == nil {
			m.lookAhead(ctx, x)
		}
		m.mu.Lock()
		delete(m.fetches, x.ID)
		m.lastUsed[x.ID] = time.Now()
		m.mu.Unlock()
		close(f.done)
	})
	return f, true
}

// lookAhead does the expensive part of an import in advance, so that it does not block the apply
// goroutine for long.
func (m *Importer) lookAhead(ctx context.Context, x entry.Import) {
	if err := m.fsm.Storage().PreloadImport(ctx, m.path(x.ID), x.Blocks); err != nil && ctx.Err() == nil {
		m.logger.Warn("Failed to prepare an import in advance; applying it will block the log for longer", "id", x.ID, "err", err)
	}
}

// fetchFrom tries the nodes in order. The error wraps transport.ErrGone if none of them has the files.
func (m *Importer) fetchFrom(ctx context.Context, x entry.Import, from []string, blocksLog bool) error {
	reserve := m.fsm.Storage().DiskBudget().Reserve
	if blocksLog { // The waiting entries include those that free space.
		reserve = m.fsm.Storage().DiskBudget().ReserveToCatchUp
	}
	space, err := reserve(diskbudget.Import, x.Bytes()-durable.Size(m.path(x.ID)))
	if err != nil {
		return err
	}
	defer space.Release()
	space.Track(m.path(x.ID))
	var errs []error
	gone := 0
	for _, id := range from {
		err := m.fetchAll(ctx, x, id)
		if err == nil {
			return m.finish(x)
		}
		if errors.Is(err, transport.ErrGone) {
			gone++
		}
		errs = append(errs, err)
	}
	if gone < len(from) {
		// Does not wrap transport.ErrGone, because some node may still have the files.
		return fmt.Errorf("fetch import %s: %s", x.ID, errors.Join(errs...))
	}
	return fmt.Errorf("fetch import %s: %w", x.ID, errors.Join(errs...))
}

func (m *Importer) fetchAll(ctx context.Context, x entry.Import, from string) error {
	source := transport.FileSource{
		From: m.cluster.RPC, Node: from, Kind: filesKind, ID: x.ID, Patience: fetchStallTimeout,
		Failed: func(err error, wait time.Duration) {
			m.logger.Warn("Failed to fetch a file of an import; will retry", "id", x.ID, "from", from, "err", err, "wait", wait)
		},
	}
	step := progress.Begin(ctx, "Fetching the blocks", x.Bytes(), progress.Bytes)
	defer step.End()
	return source.FetchBlocks(ctx, "", x.Blocks, m.path(x.ID), func(n int, _ int64) {
		step.Add(int64(n))
		m.fetched.Add(float64(n))
		m.touch(x.ID)
	})
}
