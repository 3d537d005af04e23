// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// applied is the index up to which entries are applied and visible, with those
// who wait for it to grow.
type applied struct {
	index, term atomic.Uint64
	closed      <-chan struct{} // ends all waits

	// mu protects the following.
	mu      sync.Mutex
	waiters []waiter
}

type waiter struct {
	index uint64
	done  chan struct{}
}

// Applied returns the index and the term of the newest published entry.
func (a *applied) Applied() (index, term uint64) { return a.index.Load(), a.term.Load() }

// Publish makes the applied entries up to index visible to Applied and Wait.
// Applier only, after the Apply of a batch.
func (a *applied) Publish(index, term uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.term.Store(term)
	a.index.Store(index)
	a.waiters = slices.DeleteFunc(a.waiters, func(w waiter) bool {
		if w.index <= index {
			close(w.done)
		}
		return w.index <= index
	})
}

// Wait blocks until an index of at least index is published, ctx ends, or the
// FSM is closed.
func (a *applied) Wait(ctx context.Context, index uint64) error {
	if a.index.Load() >= index {
		return nil
	}
	w := waiter{index, make(chan struct{})}
	a.mu.Lock()
	if a.index.Load() >= index {
		a.mu.Unlock()
		return nil
	}
	a.waiters = append(a.waiters, w)
	a.mu.Unlock()
	var err error
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		err = ctx.Err()
	case <-a.closed:
		err = ErrClosed
	}
	a.mu.Lock()
	a.waiters = slices.DeleteFunc(a.waiters, func(x waiter) bool { return x.done == w.done })
	a.mu.Unlock()
	return err
}

// health tells whether the FSM can go on, and why not. Goroutine-safe.
type health struct {
	log *slog.Logger

	// Each context ends once, and its cause tells why.
	failed, damaged         context.Context
	noteFailure, noteDamage context.CancelCauseFunc
	logged                  sync.Once
}

func newHealth(log *slog.Logger) *health {
	h := &health{log: log}
	h.failed, h.noteFailure = context.WithCancelCause(context.Background())
	h.damaged, h.noteDamage = context.WithCancelCause(context.Background())
	return h
}

// Failed is closed when a broken invariant (an unreadable entry, a storage
// error) or a disk that fails writes stopped the FSM. It then applies nothing more: this node would
// otherwise silently differ from the others. Err tells why.
func (h *health) Failed() <-chan struct{} { return h.failed.Done() }

// Err returns why the FSM stopped, or nil.
func (h *health) Err() error { return context.Cause(h.failed) }

func (h *health) stop(err error) {
	h.logged.Do(func() {
		h.log.Error("The state machine stopped; this node serves no more until it is restarted", "err", err)
		h.noteFailure(err)
	})
}

// NoteWriteError stops the FSM if err is a write or a sync that the disk has failed
// (durable.MarkWrite), in a snapshot, say; Err then wraps durable.ErrWrite.
func (h *health) NoteWriteError(err error) {
	if err = durable.MarkWrite(err); errors.Is(err, durable.ErrWrite) {
		h.stop(err)
	}
}

// Damaged is closed when a block on the disk turns out not to be what was written.
// Reads of it fail; all else goes on, unless it was met in Apply: then the FSM has
// failed, too. Damage tells what is wrong.
func (h *health) Damaged() <-chan struct{} { return h.damaged.Done() }

// Damage returns what is damaged, or nil.
func (h *health) Damage() error { return context.Cause(h.damaged) }

// ErrOtherLog: the state has entries that the log of the cluster has not.
var ErrOtherLog = errors.New("this node's state is of another log than the cluster's")

// terms hashes all entries, and remembers where terms begin, see snapshot.Terms. Former versions do not, so all nodes begin with the entry that
// raises the level.
type terms struct {
	sum  uint64                         // 0: not begun; applier only
	list atomic.Pointer[snapshot.Terms] // not changed, only replaced
}

func (t *terms) reset(sum uint64, list snapshot.Terms) {
	t.sum = sum
	t.list.Store(&list)
}

// firstSum is where all nodes begin.
const firstSum = 1

// add takes in an entry that was applied. Applier only.
func (t *terms) add(index, term uint64, b []byte) {
	if t.sum == 0 {
		return
	}
	room := binary.LittleEndian.AppendUint64(make([]byte, 0, 32), t.sum)
	room = binary.LittleEndian.AppendUint64(room, index)
	room = binary.LittleEndian.AppendUint64(room, term)
	room = append(room, b[len(b)-entry.SumBytes:]...)
	t.sum = xxhash.Sum64(room)
	if list := *t.list.Load(); entry.KindOf(b) == entry.KindNoop && term > list.Newest().Term {
		list = append(slices.Clone(list[max(0, len(list)+1-snapshot.MaxTerms):]), snapshot.Term{Index: index, Term: term, Sum: t.sum})
		t.list.Store(&list)
	}
}

// Terms are those of this node's state. It knows of each that begins at Applied or earlier.
func (t *terms) Terms() snapshot.Terms { return *t.list.Load() }

// OtherLog stops the FSM: its state must be made anew.
func (f *FSM) OtherLog() {
	f.noteDamage(ErrOtherLog) // before the stop: whoever sees that knows that there is a repair
	f.stop(ErrOtherLog)
}
