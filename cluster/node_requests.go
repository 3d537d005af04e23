// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Propose replicates entry and returns when it is committed and applied on the leader. It can be
// called on any node. The caller must not modify entry afterward, because Raft's caches keep it.
//
// Elections, lost connections and other transient errors are retried until ctx is done, or for 10 s
// if it has no deadline. The error then wraps ErrNoLeader, and the entry may or may not be in the
// log. After ErrOverloaded or ErrDiskFull, the entry was not proposed. The other errors are
// ErrTooLarge, ErrBadEntry, ErrStopped and ErrFSMFailed.
func (n *Node) Propose(ctx context.Context, entry []byte) (fsm.Result, error) {
	return n.requests.Propose(ctx, entry)
}

// ProposeAsLeader is like Propose, but fails unless this node is the leader, and retries only after
// a failed leadership transfer. Use it for a leader's decisions, which must not be forwarded to its
// successor. If the FSM rejects the entry, ProposeAsLeader returns that as an error.
func (n *Node) ProposeAsLeader(ctx context.Context, entry []byte) (fsm.Result, error) {
	return n.requests.ProposeAsLeader(ctx, entry)
}

// CheckEntries registers a check that the leader runs on each entry before it proposes the entry.
// An error keeps the entry out of the log. CheckEntries must be called before Start.
func (n *Node) CheckEntries(check func(ctx context.Context, entry []byte) error) {
	n.requests.CheckEntries(check)
}

var _ kv.Writer = (*Node)(nil)

// Put atomically commits changes to the replicated key-value store. It implements kv.Writer.
//
// Put works on any node: like Propose, it forwards the entry to the leader and retries across
// elections, for at most 10 seconds. Code that runs under WhileLeading passes its term as the
// fencing term, so that the write fails with fsm.ErrTermOver under a later leader. A LeaderTask
// gets no term, so it uses PutAsLeader. All other callers pass kv.Unfenced.
func (n *Node) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	return n.requests.Put(ctx, term, changes)
}

// PutAsLeader is like Put, but fails unless this node is the leader. As with ProposeAsLeader, the entry
// is never forwarded or retried, and needs no fencing term.
func (n *Node) PutAsLeader(ctx context.Context, changes kv.Changes) error {
	return n.requests.PutAsLeader(ctx, changes)
}

// ReadIndex returns an index that covers every write that any node acknowledged before the call.
// For a linearizable read, wait for that index with fsm.Wait and then read. It can be called on any
// node, and concurrent callers share a round. It retries until ctx is done, or for 10 s if ctx has
// no deadline. The error then wraps ErrNoLeader.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) { return n.requests.ReadIndex(ctx) }

// CannotCatchUp returns an error if a read need not wait for this node to apply index: the node has
// no leader, its disk is too full for the missing entries, or it has been trying to catch up for
// longer than a read waits. It does not block.
func (n *Node) CannotCatchUp(index uint64) error { return n.requests.CannotCatchUp(index) }

// ConfirmLeader returns nil if this node is the leader and a quorum of the voters has confirmed
// that after the call began. The local state then includes every write that was acknowledged before
// the call, because the leader applies an entry before acknowledging it. ConfirmLeader does not
// retry, and fails as soon as this node loses the leadership. The error wraps ErrNoLeader.
//
// ConfirmLeader also commits the scrapes that wait for a beat on any node, and waits up to 2 s for
// them, so that a rule evaluation sees every scrape that has finished.
func (n *Node) ConfirmLeader(ctx context.Context) error { return n.requests.ConfirmLeader(ctx) }

// Staleness returns an upper bound on how far this node's state is behind the writes that the
// cluster has been given, or math.MaxInt64 if it is unknown. It grows while the node has no contact
// with a leader, while it lags, and while the leader does not commit. It does not block.
func (n *Node) Staleness() time.Duration { return n.progress.Staleness() }

// LastLeaderContact returns the last time at which this node knew of a leader that had a quorum and
// committed its entries, or the zero time if it has not since it started. It does not block.
func (n *Node) LastLeaderContact() time.Time { return n.progress.LastSeen() }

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
func (n *Node) AwaitAll(ctx context.Context, index uint64, task string) (away []string, err error) {
	return n.requests.AwaitAll(ctx, index, task)
}

// AwaitLocal waits until this node has applied index and has finished task. See AwaitAll.
func (n *Node) AwaitLocal(ctx context.Context, index uint64, task string) error {
	return n.requests.AwaitLocal(ctx, index, task)
}

// Erase completes the tombstone cleanup at the log index cleanup, for which AwaitAll has returned
// away. It makes the cluster forget the earlier deletes, and waits until each member has removed them
// and the deleted series from its snapshots and its log. Without such deletes, it only waits.
//
// The deletes are kept while a member holds them (see fsm.FSM.HoldDeletes), or is away and might. The
// result lists the reasons why something is left. Another cleanup resolves them once their causes are
// gone.
func (n *Node) Erase(ctx context.Context, cleanup uint64, away []string) (unfinished []error) {
	return n.upkeep.Erase(ctx, cleanup, away)
}
