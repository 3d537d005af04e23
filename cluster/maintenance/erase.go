// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Erase completes the tombstone cleanup at the log index cleanup, for which AwaitAll has returned
// away. It makes the cluster forget the earlier deletes, and waits until each member has removed them
// and the deleted series from its snapshots and its log. Without such deletes, it only waits.
//
// The deletes are kept while a member holds them (see fsm.FSM.HoldDeletes), or is away and might. The
// result lists the reasons why something is left. Another cleanup resolves them once their causes are
// gone.
func (m *Manager) Erase(ctx context.Context, cleanup uint64, away []string) (unfinished []error) {
	index := m.eraser.requested()
	erased, _, _ := kv.ErasedDeletes.Get(m.fsm)
	hasDeletes := m.fsm.LastDelete() > erased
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
		// A member that starts to hold deletes after this call has already applied all that are forgotten.
		unfinished = m.callMembers(func(id string) error { return m.checkReleased(ctx, id) })
		x := entry.Erase{Through: cleanup}
		if len(unfinished) > 0 {
			x.Through = 0
		}
		result, err := m.requests.Propose(ctx, entry.EncodeErase(x))
		if err != nil {
			return append(unfinished, err)
		}
		index = result.Index
	}
	return append(unfinished, m.callMembers(func(id string) error {
		_, err := protocol.AwaitErasureCall.Do(ctx, m.network.Calls(), m.network.Alive, id, index)
		return err
	})...)
}

var errDeletesHeld = errors.New("it needs the selectors of the deletes for the unmerged samples of island mode, " +
	"or for the files of a migrated Prometheus")

// checkReleased returns an error unless a member confirms that it does not hold the deletes.
func (m *Manager) checkReleased(ctx context.Context, id string) error {
	held, err := protocol.HoldsDeletesCall.Do(ctx, m.network.Calls(), m.network.Alive, id, struct{}{})
	if held {
		return errDeletesHeld
	}
	return err
}

// callMembers runs call for all members concurrently, and returns the errors with their node IDs.
func (m *Manager) callMembers(call func(id string) error) (failed []error) {
	ids := m.raft.MemberIDs()
	for i, err := range peers.AskEach(ids, call) {
		if err != nil {
			failed = append(failed, fmt.Errorf("node %s: %w", ids[i], err))
		}
	}
	return failed
}

// handleHoldsDeletes serves checkReleased.
func (m *Manager) handleHoldsDeletes(context.Context, struct{}) (bool, error) {
	return m.fsm.DeletesHeld(), nil
}

// handleAwaitErasure serves protocol.AwaitErasureCall.
func (m *Manager) handleAwaitErasure(ctx context.Context, index uint64) (struct{}, error) {
	return struct{}{}, m.eraser.await(ctx, index)
}
