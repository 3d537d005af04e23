// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package replication

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cluster/raftnode"
	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/progress"
)

const (
	// catchUpGrace is how long a node that is catching up may take to apply an awaited entry.
	catchUpGrace = time.Second
)

// AwaitAll waits until every live member has applied index and has finished the local work for
// task. task is the ID of a tombstone cleanup or user snapshot entry, or "" for none.
//
// Members that are down, are catching up, or have stopped replicating because of a full disk, are not
// waited for and are listed in away. None of them serves reads with bounded staleness. Such a member
// does the work when it applies the entry. If it catches up from a snapshot instead, it cleans up the
// blocks that it kept. It may never create a user snapshot.
//
// The error names the members that failed or had not finished when ctx was done. The wait also
// ends once no member has made progress for 10 minutes.
func (p *Path) AwaitAll(ctx context.Context, index uint64, task string) (away []string, err error) {
	ctx, cancel := progress.Watch(ctx, progress.StallTimeout)
	defer cancel()
	// Catch up first, because a lagging node may not know of a member that was just added.
	if err := p.AwaitLocal(ctx, index, ""); err != nil {
		return nil, fmt.Errorf("node %s: %w", p.id, err)
	}
	start := time.Now()
	expected := func(id string) bool {
		r, _ := p.network.Peers().Get(id)
		rejectsEntry := r.Disk != "" && r.LastIndex < index && time.Since(start) > p.timeouts.Election()
		return p.network.Alive(id) && (id == p.id || !rejectsEntry)
	}
	ids := p.raft.MemberIDs()
	responses, errs := peers.AskAll(ids, func(id string) (protocol.AwaitResponse, error) {
		return protocol.AwaitCall.Do(ctx, p.network.Calls(), expected, id, protocol.AwaitRequest{Index: index, Task: task})
	})
	for i, id := range ids {
		switch {
		case errors.Is(errs[i], transport.ErrDead), responses[i].CatchingUp:
			away = append(away, id)
		case errs[i] != nil:
			err = errors.Join(err, fmt.Errorf("node %s: %w", id, errs[i]))
		}
	}
	return away, err
}

// handleAwait serves one poll of AwaitAll.
func (p *Path) handleAwait(ctx context.Context, r protocol.AwaitRequest) (protocol.AwaitResponse, error) {
	// The staleness is unlimited until the node has caught up after its start.
	behind := p.progress.Staleness() > p.maxStaleness
	applied, _ := p.fsm.Applied()
	if !behind || applied >= r.Index {
		return protocol.AwaitResponse{}, p.AwaitLocal(ctx, r.Index, r.Task)
	}
	graceCtx, cancel := context.WithTimeout(ctx, catchUpGrace)
	defer cancel()
	err := p.AwaitLocal(graceCtx, r.Index, "")
	if errors.Is(err, context.DeadlineExceeded) {
		return protocol.AwaitResponse{CatchingUp: true}, nil
	}
	err = p.AwaitLocal(ctx, r.Index, r.Task)
	// A snapshot has taken the place of the entry.
	if errors.Is(err, fsm.ErrUnknownTask) {
		return protocol.AwaitResponse{CatchingUp: true}, nil
	}
	return protocol.AwaitResponse{}, err
}

// AwaitLocal waits until this node has applied index and has finished task. See AwaitAll.
func (p *Path) AwaitLocal(ctx context.Context, index uint64, task string) error {
	if p.fsm.Err() != nil {
		return fmt.Errorf("%w: %w", raftnode.ErrFSMFailed, p.fsm.Err())
	}
	before, _ := p.fsm.Applied()
	err := p.fsm.Wait(ctx, index)
	after, _ := p.fsm.Applied()
	if after > before {
		progress.Tick(ctx)
	}
	if err != nil || task == "" {
		return err
	}
	return p.fsm.WaitTask(ctx, task)
}
