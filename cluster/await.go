// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/cluster/wire"
)

const (
	// awaitTimeout applies to AwaitAll when the caller's context has no deadline.
	awaitTimeout = 5 * time.Minute

	callAwait = "await"
)

// awaitRequest asks a node to call AwaitLocal.
type awaitRequest struct {
	Index uint64 `json:"index"`
	Task  string `json:"task,omitempty"`
}

// AwaitAll waits until every live member has applied index and has finished the local work for
// task. task is the ID of a tombstone cleanup or user snapshot entry, or "" for none.
//
// Members that are down, or have stopped replicating because of a full disk, are not waited for and
// are listed in away. Such a member does the work when it comes back and replays the entry. If it
// catches up from a snapshot instead, it cleans up the blocks that it kept, but never creates the
// user snapshot.
//
// The error names the members that failed or had not finished when ctx was done. The default
// timeout is 5 minutes.
func (n *Node) AwaitAll(ctx context.Context, index uint64, task string) (away []string, err error) {
	ctx, cancel := WithTimeout(ctx, awaitTimeout)
	defer cancel()
	// Catch up first, because a lagging node may not know of a member that was just added.
	if err := n.AwaitLocal(ctx, index, ""); err != nil {
		return nil, fmt.Errorf("node %s: %w", n.id, err)
	}
	start := time.Now()
	expected := func(id string) bool {
		r, _ := n.peers.Get(id)
		rejectsEntry := r.Disk != "" && r.LastIndex < index && time.Since(start) > n.cfg.ElectionTimeout
		return n.Alive(id) && (id == n.id || !rejectsEntry)
	}
	ids := n.raft.memberIDs()
	errs := make([]error, len(ids))
	var wg sync.WaitGroup
	for i, id := range ids {
		wg.Go(func() {
			_, errs[i] = wire.LongPoll[struct{}](ctx, n.network.calls, expected, id, callAwait, awaitRequest{index, task})
		})
	}
	wg.Wait()
	for i, id := range ids {
		switch {
		case errors.Is(errs[i], wire.ErrDead):
			away = append(away, id)
		case errs[i] != nil:
			err = errors.Join(err, fmt.Errorf("node %s: %w", id, errs[i]))
		}
	}
	return away, err
}

// AwaitLocal waits until this node has applied index and has finished task. See AwaitAll.
func (n *Node) AwaitLocal(ctx context.Context, index uint64, task string) error {
	if n.fsm.Err() != nil {
		return fmt.Errorf("%w: %w", ErrFSMFailed, n.fsm.Err())
	}
	if err := n.fsm.Wait(ctx, index); err != nil || task == "" {
		return err
	}
	return n.fsm.WaitTask(ctx, task)
}
