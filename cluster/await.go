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
	"github.com/deucaliondb/deucalion/fsm"
)

const (
	// awaitTimeout applies to AwaitAll when the caller's context has no deadline.
	awaitTimeout = 5 * time.Minute

	// catchUpGrace is how long a node that is catching up may take to apply an awaited entry.
	catchUpGrace = time.Second

	callAwait = "await"
)

// awaitRequest asks a node to call AwaitLocal.
type awaitRequest struct {
	Index uint64 `json:"index"`
	Task  string `json:"task,omitempty"`
}

// awaitResponse is the response to an awaitRequest.
type awaitResponse struct {
	// CatchingUp means that the node has not done the work, and must not be waited for.
	CatchingUp bool `json:"catching_up,omitempty"`
}

// errCatchingUp stands for awaitResponse.CatchingUp.
var errCatchingUp = errors.New("node is catching up")

// AwaitAll waits until every live member has applied index and has finished the local work for
// task. task is the ID of a tombstone cleanup or user snapshot entry, or "" for none.
//
// Members that are down, are catching up, or have stopped replicating because of a full disk, are not
// waited for and are listed in away. None of them serves reads with bounded staleness. Such a member
// does the work when it applies the entry. If it catches up from a snapshot instead, it cleans up the
// blocks that it kept. It may never create a user snapshot.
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
			var response awaitResponse
			response, errs[i] = wire.LongPoll[awaitResponse](ctx, n.network.calls, expected, id, callAwait, awaitRequest{index, task})
			if response.CatchingUp {
				errs[i] = errCatchingUp
			}
		})
	}
	wg.Wait()
	for i, id := range ids {
		switch {
		case errors.Is(errs[i], wire.ErrDead), errors.Is(errs[i], errCatchingUp):
			away = append(away, id)
		case errs[i] != nil:
			err = errors.Join(err, fmt.Errorf("node %s: %w", id, errs[i]))
		}
	}
	return away, err
}

// handleAwait serves one poll of AwaitAll.
func (n *Node) handleAwait(ctx context.Context, r awaitRequest) (awaitResponse, error) {
	// The staleness is unlimited until the node has caught up after its start.
	behind := n.Staleness() > n.cfg.MaxStaleness
	if !behind || n.appliedIndex() >= r.Index {
		return awaitResponse{}, n.AwaitLocal(ctx, r.Index, r.Task)
	}
	graceCtx, cancel := context.WithTimeout(ctx, catchUpGrace)
	defer cancel()
	err := n.AwaitLocal(graceCtx, r.Index, "")
	if errors.Is(err, context.DeadlineExceeded) {
		return awaitResponse{CatchingUp: true}, nil
	}
	err = n.AwaitLocal(ctx, r.Index, r.Task)
	// A snapshot has taken the place of the entry.
	if errors.Is(err, fsm.ErrUnknownTask) {
		return awaitResponse{CatchingUp: true}, nil
	}
	return awaitResponse{}, err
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
