// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package admission

import "time"

// watchEvery is how often the memory is looked at while there are reads.
const watchEvery = 50 * time.Millisecond

// watch lets reads go on when the garbage collector has made room, and ends those for which there is going to be none.
func (b *Budget) watch() {
	t := time.NewTicker(watchEvery)
	defer t.Stop()
	for {
		select {
		case <-b.stop:
			return
		case <-t.C:
		}
		if b.check() {
			b.opts.Collect()
		}
	}
}

// check tells whether a garbage collection is needed to know more.
func (b *Budget) check() (collect bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.reads) == 0 {
		return false
	}
	b.look()
	b.grant()
	b.endLargest()
	if len(b.queue) == 0 || b.moves() {
		b.stuck = 0
		return false
	}
	if b.stuck == 0 {
		b.stuck = b.heap.collections
	}
	if b.heap.collections < b.stuck+poolsKeep {
		return true
	}
	b.stuck = 0
	b.endStuck()
	return false
}

// poolsKeep is after how many garbage collections the pools of the library have let go of what ended queries have left there.
const poolsKeep = 2

// moves tells whether there is a read that has memory and waits for none: it will give it back.
func (b *Budget) moves() bool {
	for r := range b.reads {
		if r.held > 0 && !r.waits {
			return true
		}
	}
	return false
}

// endStuck ends a read, as none that holds memory can go on. If others have what the first one needs, it is the newest of them.
func (b *Budget) endStuck() {
	first := b.queue[0]
	others := b.held - first.held
	if others <= b.room()/spare { // small parts of many
		first.end(tooMuch(first.held+first.bytes, b.most()-others))
		return
	}
	var newest *Read
	for r := range b.reads {
		if r != first.Read && r.held > 0 && (newest == nil || r.number > newest.number) {
			newest = r
		}
	}
	newest.end(b.busy(time.Since(newest.began)))
}

// endLargest is the last resort: what is in use says that the accounts are wrong. One read is ended for each garbage collection, as only the
// next one shows what that has brought.
func (b *Budget) endLargest() {
	if float64(b.heap.live) < float64(b.opts.Limit())*lastResort || b.ended == b.heap.collections {
		return
	}
	var largest *Read
	for r := range b.reads {
		if r.err == nil && (largest == nil || r.held > largest.held || r.held == largest.held && r.number > largest.number) {
			largest = r
		}
	}
	if largest != nil {
		largest.end(b.lowHeap())
		b.ended = b.heap.collections
	}
}

// end stops a read. Its memory is given back when it has noticed.
func (r *Read) end(why *Error) {
	r.err = why
	b := r.budget
	b.metrics.ended.WithLabelValues(why.reason).Inc()
	b.opts.Logger.Warn("Ended a read", "kind", r.kind, "text", shortened(r.text), "held", r.held, "reason", why)
	r.cancel(why)
}

// longText is how much of a query is logged.
const longText = 1000

func shortened(s string) string {
	if len(s) <= longText {
		return s
	}
	return s[:longText] + "..."
}

// measure tells what lives without reads.
type measure struct {
	live        int64
	collections uint64
	idle        int64 // the least since a collection that found no read
	base        int64
}

// see takes in a collection during which reads held so much by their accounts. They may not have taken it yet, and so hide something of
// what lives without them. That is at least what was there without reads, and at most all.
func (m *measure) see(live int64, collections uint64, held int64) {
	if collections == m.collections {
		return
	}
	m.live, m.collections = live, collections
	if held == 0 {
		m.idle = live
	}
	m.idle = min(m.idle, live)
	m.base = max(m.idle, live-held)
}

// much is a change of what reads hold that matters: to look takes as long as a small query.
const much = 1 << 20

// look takes in the last garbage collection. It must be called before held changes by much.
func (b *Budget) look() {
	live, collections := b.opts.Live()
	b.heap.see(live, collections, b.held)
}
