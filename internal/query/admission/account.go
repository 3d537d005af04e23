// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// claim is memory that a read waits for.
type claim struct {
	*Read
	bytes int64
	done  chan struct{} // closed when the claim leaves the queue
}

// take adds to what the read holds, before it takes the memory. It waits while there is no room.
func (r *Read) take(ctx context.Context, bytes int64) error {
	b := r.budget
	b.mu.Lock()
	if bytes >= much {
		b.look()
	}
	if r.err == nil && r.held+bytes > b.ever() {
		r.end(tooMuch(r.held+bytes, b.most()))
	}
	if r.err != nil || b.add(r, bytes, len(b.queue) > 0) {
		defer b.mu.Unlock()
		return r.err
	}
	c := &claim{r, bytes, make(chan struct{})}
	i, _ := slices.BinarySearchFunc(b.queue, c, inOrder)
	b.queue = slices.Insert(b.queue, i, c)
	r.waits = true
	b.metrics.waited.Inc()
	if i == 0 {
		b.grant()
	}
	b.mu.Unlock()
	err := r.wait(ctx, c.done, r.began)
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.Contains(b.queue, c) {
		b.drop(c)
		b.grant() // others may have waited behind it
	}
	return cmp.Or(r.err, err)
}

// wait returns when done is closed or has something, or says why it has given up. Its patience counts from since.
func (r *Read) wait(ctx context.Context, done <-chan struct{}, since time.Time) error {
	patience := time.NewTimer(r.budget.opts.Patience - time.Since(since))
	defer patience.Stop()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return r.gaveUp(ctx)
	case <-patience.C:
		return r.budget.busy(time.Since(since))
	}
}

// takePart is take for what is not all that the read is going to hold.
func (r *Read) takePart(ctx context.Context, bytes int64) error {
	b := r.budget
	b.mu.Lock()
	small := b.small(r, bytes)
	b.mu.Unlock()
	if !small {
		if err := r.enterTurn(ctx); err != nil {
			return err
		}
	}
	return r.take(ctx, bytes)
}

// settle sets what the read holds from now on.
func (r *Read) settle(ctx context.Context, bytes int64) error {
	b := r.budget
	b.mu.Lock()
	more := bytes - r.held
	if more <= 0 {
		if -more >= much {
			b.look()
		}
		b.held += more
		r.held = bytes
		b.grant()
	}
	b.mu.Unlock()
	if more <= 0 {
		return nil
	}
	return r.take(ctx, more)
}

func (r *Read) holds() int64 {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	return r.held
}

// inOrder is the order in which claims are granted: rules first, then who began first.
func inOrder(x, y *claim) int {
	if x.rule != y.rule {
		if x.rule {
			return -1
		}
		return 1
	}
	return cmp.Compare(x.number, y.number)
}

// small tells whether a read passes those that wait.
func (b *Budget) small(r *Read, bytes int64) bool {
	return r.rule || r.held+bytes <= b.room()/smallPart
}

// add lets a read have memory if there is room. One that must wait holds up those behind it, or it would never find room; but not the small
// ones.
func (b *Budget) add(r *Read, bytes int64, behind bool) bool {
	most := b.room()
	if !b.small(r, bytes) {
		if behind {
			return false
		}
		most = b.most()
	}
	if bytes > most-b.held {
		return false
	}
	b.held += bytes
	r.held += bytes
	return true
}

// grant lets those that wait have what there is room for now.
func (b *Budget) grant() {
	behind := false
	for _, c := range slices.Clone(b.queue) {
		if b.add(c.Read, c.bytes, behind) {
			b.drop(c)
		} else {
			behind = true
		}
	}
}

// drop takes a claim out of the queue. The read goes on.
func (b *Budget) drop(c *claim) {
	b.queue = slices.DeleteFunc(b.queue, func(x *claim) bool { return x == c })
	c.waits = false
	close(c.done)
}

// enterTurn waits until this is the one read that takes its memory in parts. Two of them could wait for each other, each for what the other
// one has already. Rules are few and wait for nobody.
func (r *Read) enterTurn(ctx context.Context) error {
	b := r.budget
	b.mu.Lock()
	if b.turn == nil && !r.rule {
		b.turn = r
	}
	if b.turn == r || r.rule {
		defer b.mu.Unlock()
		return r.err
	}
	c := &claim{Read: r, done: make(chan struct{})}
	b.turns = append(b.turns, c)
	r.waits = true
	b.metrics.waited.Inc()
	b.mu.Unlock()
	err := r.wait(ctx, c.done, r.began)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.turn != r {
		b.turns = slices.DeleteFunc(b.turns, func(x *claim) bool { return x == c })
		r.waits = false
	}
	return cmp.Or(r.err, err)
}

// leaveTurn lets the next one take its memory.
func (r *Read) leaveTurn() {
	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	r.budget.pass(r)
}

// pass gives the turn to the next one, if r has it.
func (b *Budget) pass(r *Read) {
	if b.turn != r {
		return
	}
	b.turn = nil
	if len(b.turns) > 0 {
		c := b.turns[0]
		b.turns = b.turns[1:]
		b.turn, c.waits = c.Read, false
		close(c.done)
	}
}
