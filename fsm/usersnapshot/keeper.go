// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package usersnapshot

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/internal/logging"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

const (
	checkInterval = 5 * time.Second
	// maxRemovedCopies limits the copies that a node keeps of Removed snapshots, however much space it
	// has. Each has links to all blocks, and a file can only have so many.
	maxRemovedCopies = 100
)

// The reasons for which a Keeper drops a copy. They are label values.
const (
	reasonDeleted = "deleted"
	reasonSpace   = "space"
	reasonCount   = "count"
)

// State is the node's replicated state.
type State interface {
	kv.Reader
	kv.Watcher
}

// KeeperConfig holds the dependencies of a Keeper. Only Registerer is optional.
type KeeperConfig struct {
	NodeID string
	Dir    *Dir
	State  State
	Writer kv.Writer
	// Applied returns the node's applied index.
	Applied func() uint64
	// HasSpace reports whether the disk is far from low.
	HasSpace   func() bool
	Logger     *slog.Logger
	Registerer prometheus.Registerer
}

// Keeper reports the copies that this node has lost, and drops those that the marks have released.
type Keeper struct {
	cfg      KeeperConfig
	dropped  *prometheus.CounterVec
	failures prometheus.Counter
	limiter  logging.Limiter
}

// NewKeeper returns a Keeper, which needs a call of Run.
func NewKeeper(cfg KeeperConfig) *Keeper {
	metrics := promauto.With(cfg.Registerer)
	k := &Keeper{
		cfg: cfg,
		dropped: metrics.NewCounterVec(prometheus.CounterOpts{
			Name: "deucalion_user_snapshots_dropped_total",
			Help: "Copies of user snapshots that this node has dropped in the background, by reason: deleted (through the API, or " +
				"because the call failed), space or count (both only after the snapshot was removed on another node).",
		}, []string{"reason"}),
		failures: metrics.NewCounter(prometheus.CounterOpts{
			Name: "deucalion_user_snapshot_cleanup_failures_total",
			Help: "Failed attempts to drop a copy of a user snapshot, or to report its removal to the other nodes.",
		}),
	}
	for _, reason := range []string{reasonDeleted, reasonSpace, reasonCount} {
		k.dropped.WithLabelValues(reason)
	}
	return k
}

// Run does the Keeper's work until ctx is done.
func (k *Keeper) Run(ctx context.Context) {
	for ctx.Err() == nil {
		deleted := k.cfg.State.Changed(Deleted.Prefix())
		k.dropReleased()
		// The writes depend on the absence of marks, which an outdated state cannot show.
		if !k.cfg.Dir.Replaying() {
			err := errors.Join(k.deleteAbandoned(ctx), k.reportLost(ctx))
			if ctx.Err() == nil {
				k.reportFailure(err)
			}
		}
		select {
		case <-ctx.Done():
		case <-deleted:
		case <-timeutil.Next(checkInterval):
		}
	}
}

func (k *Keeper) reportFailure(err error) {
	if err == nil {
		return
	}
	k.failures.Inc()
	if k.limiter.Allow("cleanup") {
		k.cfg.Logger.Warn("Failed to clean up user snapshots; will retry", "err", err)
	}
}

// marked returns the copies that this node has created and still has, and that have a mark. The
// oldest comes first.
func (k *Keeper) marked(marks Marks) (names []string) {
	for _, name := range k.cfg.Dir.ledger.list() {
		if marks.Has(k.cfg.State, name) && k.cfg.Dir.state(name) != missing {
			names = append(names, name)
		}
	}
	return names
}

func (k *Keeper) dropReleased() {
	for _, name := range k.marked(Deleted) {
		k.drop(name, reasonDeleted)
	}
	removed := k.marked(Removed)
	for _, name := range removed[:max(0, len(removed)-maxRemovedCopies)] {
		k.drop(name, reasonCount)
	}
	k.GiveWay(k.cfg.HasSpace)
}

// GiveWay drops the copies of Removed snapshots, oldest first, until enough reports true. It waits
// neither for the storage nor for the network, and is safe for concurrent use.
func (k *Keeper) GiveWay(enough func() bool) {
	if len(k.cfg.Dir.ledger.list()) == 0 || enough() {
		return // Most reservations end here, without examining any copy.
	}
	for _, name := range k.marked(Removed) {
		if enough() {
			return
		}
		k.drop(name, reasonSpace)
	}
}

func (k *Keeper) drop(name, reason string) {
	existed, err := k.cfg.Dir.Remove(name)
	if err != nil {
		k.reportFailure(fmt.Errorf("drop snapshot %s: %w", name, err))
		return
	}
	if !existed {
		return
	}
	k.dropped.WithLabelValues(reason).Inc()
	if reason == reasonDeleted {
		k.cfg.Logger.Info("Dropped the copy of a deleted user snapshot", "snapshot", name)
		return
	}
	mark, _ := Removed.Find(k.cfg.State, name)
	k.cfg.Logger.Info("Dropped the copy of a user snapshot that was removed on another node",
		"snapshot", name, "removed_on", mark.Node, "reason", reason)
}

func (k *Keeper) newMark() Mark { return Mark{Node: k.cfg.NodeID, Index: k.cfg.Applied()} }

// deleteAbandoned deletes the snapshots whose API call has ended on this node without success.
func (k *Keeper) deleteAbandoned(ctx context.Context) error {
	var changes kv.Changes
	var abandoned []string
	for _, pending := range Pending.List(k.cfg.State) {
		name := pending.ID
		if pending.Value.Node != k.cfg.NodeID || k.cfg.Dir.ServesCall(name) {
			continue
		}
		// The call may have succeeded since the list was read. It ends only after this node has
		// applied the removal of its mark.
		if Pending.Has(k.cfg.State, name) {
			Pending.Delete(&changes, name)
			abandoned = append(abandoned, name)
		}
	}
	Deleted.Add(&changes, k.cfg.State, k.newMark(), abandoned...)
	return k.cfg.Writer.Put(ctx, kv.Unfenced, changes)
}

// reportLost marks the snapshots whose copy this node has lost, and then forgets them.
func (k *Keeper) reportLost(ctx context.Context) error {
	var lost, unmarked []string
	for _, name := range k.cfg.Dir.ledger.list() {
		if k.cfg.Dir.state(name) == intact {
			continue
		}
		lost = append(lost, name)
		known := Removed.Has(k.cfg.State, name) || Deleted.Has(k.cfg.State, name)
		if !known {
			unmarked = append(unmarked, name)
		}
	}
	var changes kv.Changes
	Removed.Add(&changes, k.cfg.State, k.newMark(), unmarked...)
	if err := k.cfg.Writer.Put(ctx, kv.Unfenced, changes); err != nil {
		return fmt.Errorf("report removed snapshots: %w", err)
	}
	return k.cfg.Dir.ledger.remove(lost)
}
