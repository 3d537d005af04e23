// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"

	"github.com/deucaliondb/deucalion/cluster/wire"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/coordination/kv"
)

const (
	callHoldsDeletes = "holds-deletes"
	callAwaitErasure = "await-erasure"
)

// Erase completes the tombstone cleanup at the log index cleanup, for which AwaitAll has returned
// away. It makes the cluster forget the earlier deletes, and waits until each member has removed them
// and the deleted series from its snapshots and its log. Without such deletes, it only waits.
//
// The deletes are kept while a member holds them (see fsm.FSM.HoldDeletes), or is away and might. The
// result lists the reasons why something is left. Another cleanup resolves them once their causes are
// gone.
func (n *Node) Erase(ctx context.Context, cleanup uint64, away []string) (unfinished []error) {
	index := n.eraser.requested()
	erased, _, _ := kv.ErasedDeletes.Get(n.fsm)
	hasDeletes := n.fsm.LastDelete() > erased
	if !hasDeletes && index == 0 {
		return nil
	}
	// A truncated log would also force these members to catch up from a snapshot.
	for _, id := range away {
		unfinished = append(unfinished, fmt.Errorf("node %s is down or catching up", id))
	}
	if len(unfinished) > 0 {
		return unfinished
	}
	if hasDeletes {
		if err := n.RequireFormatLevel(entry.LevelErasure); err != nil {
			return []error{err}
		}
		// A member that starts to hold deletes after this call has already applied all that are forgotten.
		unfinished = n.callMembers(func(id string) error { return n.checkReleased(ctx, id) })
		x := entry.Erase{Through: cleanup}
		if len(unfinished) > 0 {
			x.Through = 0
		}
		result, err := n.Propose(ctx, entry.EncodeErase(x))
		if err != nil {
			return append(unfinished, err)
		}
		index = result.Index
	}
	return append(unfinished, n.callMembers(func(id string) error {
		_, err := wire.LongPoll[struct{}](ctx, n.network.calls, n.Alive, id, callAwaitErasure, index)
		return err
	})...)
}

var errDeletesHeld = errors.New("it needs the selectors of the deletes for the unmerged samples of island mode, " +
	"or for the files of a migrated Prometheus")

// checkReleased returns an error unless a member confirms that it does not hold the deletes.
func (n *Node) checkReleased(ctx context.Context, id string) error {
	held, err := wire.LongPoll[bool](ctx, n.network.calls, n.Alive, id, callHoldsDeletes, struct{}{})
	if held {
		return errDeletesHeld
	}
	return err
}

// callMembers runs call for all members concurrently, and returns the errors with their node IDs.
func (n *Node) callMembers(call func(id string) error) (failed []error) {
	ids := n.raft.memberIDs()
	errs := make([]error, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		wg.Go(func() { errs[i] = call(id) })
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			failed = append(failed, fmt.Errorf("node %s: %w", ids[i], err))
		}
	}
	return failed
}

// buildEraser creates the eraser, and registers the handlers for Erase.
func (n *Node) buildEraser() {
	n.eraser = &eraser{
		fsm: n.fsm, log: n.log, reclaimer: n.reclaimer, propose: n.Propose, caughtUp: n.HasCaughtUp,
		file: filepath.Join(n.raftDir(), erasedFile), logger: n.logger, failures: n.metrics.reclaimFailures,
		retryNow: make(chan struct{}, 1),
	}
	wire.HandleLongPoll(n.network.calls, callHoldsDeletes, func(context.Context, struct{}) (bool, error) {
		return n.fsm.DeletesHeld(), nil
	})
	wire.HandleLongPoll(n.network.calls, callAwaitErasure, func(ctx context.Context, index uint64) (struct{}, error) {
		return struct{}{}, n.eraser.await(ctx, index)
	})
}
