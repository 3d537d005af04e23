// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/deucaliondb/deucalion/cluster/disk"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/snapshotstore"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage/diskbudget"
)

// catchUpTarget gives snapshotstore.Fetcher access to the node for which it fetches a snapshot.
type catchUpTarget struct {
	fsm         *fsm.FSM
	snapshotter *snapshotter
	disk        *disk.Monitor
	network     *raftnode.Network
	shortages   chan<- snapshotstore.Shortage
}

func (t *catchUpTarget) Applied() (index, term uint64) { return t.fsm.Applied() }

// Snapshot takes a local snapshot, unless the FSM has failed or nothing was applied since the last
// one.
func (t *catchUpTarget) Snapshot(ctx context.Context) error {
	if t.fsm.Err() != nil {
		return nil
	}
	if err := t.snapshotter.checkSpace(); err != nil {
		return err
	}
	if err := t.snapshotter.snapshotWithRetry(ctx); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return err
	}
	return nil
}

// RequestSnapshot returns nil once another node has a snapshot at index or later.
func (t *catchUpTarget) RequestSnapshot(ctx context.Context, node string, index uint64) error {
	_, err := protocol.SnapshotAfterCall.Do(ctx, t.network.Calls(), t.network.Alive, node, index)
	return err
}

// handleSnapshotAfter serves RequestSnapshot.
func (t *catchUpTarget) handleSnapshotAfter(ctx context.Context, index uint64) (struct{}, error) {
	applied, _ := t.fsm.Applied()
	if applied < index {
		return struct{}{}, fmt.Errorf("entry %d has not been applied", index)
	}
	return struct{}{}, t.snapshotter.awaitSnapshot(ctx, index)
}

// Reserve takes precedence over compactions, because the node cannot apply the retention cutoff, or
// do anything else, until it has caught up.
func (t *catchUpTarget) Reserve(bytes int64, shrinks bool) (*diskbudget.Reservation, error) {
	if shrinks {
		return t.fsm.Storage().DiskBudget().ReserveToShrink(diskbudget.CatchUp, bytes)
	}
	return t.fsm.Storage().DiskBudget().ReserveToCatchUp(diskbudget.CatchUp, bytes)
}

func (t *catchUpTarget) BlockBytes() int64 { return t.fsm.Storage().BlocksSize() }

func (t *catchUpTarget) ReportShortage(s snapshotstore.Shortage) {
	select {
	case t.shortages <- s:
	default: // The leader repeats its offer.
	}
}

func (t *catchUpTarget) Full() error { return t.disk.Full() }
