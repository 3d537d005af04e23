// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/fsm/entry"
	own "github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/test/testkit/linear"
)

const (
	clientTimeout = 3 * time.Second
	writeAttempts = 40 // attempts before the outcome of a write counts as unknown
	// registerOps is the number of writes after which a writer switches to a new series, because
	// the cost of the linearizability check grows with the length of the history.
	registerOps = 150
	writerPause = 2 * time.Second
	readerPause = 700 * time.Millisecond
)

var errCorrupt = errors.New("series values do not count up from 1")

type sample struct {
	t int64
	v float64
}

// register is a series to which a single writer appends the values 1, 2, 3 and so on, one
// millisecond apart. Its state is the number of samples, so each read shows which writes have taken
// effect.
type register struct {
	number      int
	base        int64 // value v has the timestamp base+v
	sent, acked atomic.Int64
	// Whether a delete was sent; some registers are deleted after their last write.
	deleting atomic.Bool
	deleted  atomic.Bool // whether the delete was acknowledged

	mu      sync.Mutex // protects the fields below
	ops     []linear.Operation
	unknown *linear.Operation // the last write, if its outcome is unknown; no writes follow it
}

func (r *register) labels() labels.Labels {
	return labels.FromStrings("__name__", "register", "n", fmt.Sprint(r.number))
}

func (r *register) selector() []*labels.Matcher {
	return []*labels.Matcher{
		labels.MustNewMatcher(labels.MatchEqual, "__name__", "register"),
		labels.MustNewMatcher(labels.MatchEqual, "n", fmt.Sprint(r.number)),
	}
}

func (r *register) add(op linear.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops = append(r.ops, op)
}

// count returns the number of samples in row, or an error if they are not the sequence that was
// written.
func (r *register) count(row []sample) (int64, error) {
	for i, s := range row {
		if s.t != r.base+int64(i+1) || s.v != float64(i+1) {
			return 0, fmt.Errorf("%w: sample %d is %v at %d", errCorrupt, i+1, s.v, s.t-r.base)
		}
	}
	return int64(len(row)), nil
}

// load is a workload of concurrent register writers and readers on all machines.
type load struct {
	w     *world
	begin time.Time
	ctx   context.Context
	stop  context.CancelFunc
	wait  sync.WaitGroup

	reads, localReads, writes, unknown, deletes atomic.Int64

	mu        sync.Mutex // protects the fields below
	registers []*register
	current   []*register // by writer
}

func startLoad(w *world, writers, readers int) *load {
	l := &load{w: w, begin: time.Now(), current: make([]*register, writers)}
	l.ctx, l.stop = context.WithCancel(context.Background())
	for i := range writers {
		l.next(i)
		l.wait.Go(func() { l.writer(i, w.rng(1, i)) })
	}
	for i := range readers {
		l.wait.Go(func() { l.reader(writers+i, w.machines[i%len(w.machines)], w.rng(2, i)) })
	}
	return l
}

// finish stops the workload and waits for in-flight operations.
func (l *load) finish() {
	l.stop()
	l.wait.Wait()
}

func (l *load) now() int64 { return time.Since(l.begin).Nanoseconds() }

// next assigns a new register to a writer.
func (l *load) next(writer int) *register {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := &register{number: len(l.registers), base: time.Now().UnixMilli()}
	l.registers = append(l.registers, r)
	l.current[writer] = r
	return r
}

// randomRegister returns the current register of a random writer.
func (l *load) randomRegister(rng *rand.Rand) *register {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.current[rng.IntN(len(l.current))]
}

func (l *load) writer(client int, rng *rand.Rand) {
	r := l.next(client)
	for l.ctx.Err() == nil {
		if r.sent.Load() >= registerOps {
			last := r
			r = l.next(client)
			if rng.IntN(2) == 0 {
				l.remove(last, rng)
			}
		}
		v := r.sent.Add(1)
		op := linear.Operation{Client: client, Write: v, Call: l.now()}
		ok := l.try(rng, func(ctx context.Context, p *process) error { return p.append(ctx, r, v) })
		op.Return = l.now()
		l.writes.Add(1)
		if ok {
			r.acked.Store(v)
			r.add(op)
		} else {
			l.unknown.Add(1)
			r.mu.Lock()
			r.unknown = &op
			r.mu.Unlock()
			r = l.next(client)
		}
		sleepUpTo(rng, writerPause)
	}
}

// try retries the idempotent operation f on random machines, and reports whether it succeeded
// within writeAttempts attempts.
func (l *load) try(rng *rand.Rand, f func(ctx context.Context, p *process) error) bool {
	for range writeAttempts {
		err := l.w.machines[rng.IntN(len(l.w.machines))].use(func(p *process) error {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			defer cancel()
			return f(ctx, p)
		})
		if err == nil {
			return true
		}
		sleepUpTo(rng, time.Second)
	}
	return false
}

// remove deletes a register that is no longer written to.
func (l *load) remove(r *register, rng *rand.Rand) {
	r.deleting.Store(true)
	e := entry.EncodeDelete(entry.Delete{
		ID: fmt.Sprint("delete-", r.number), Mint: math.MinInt64, Maxt: math.MaxInt64, Selectors: [][]*labels.Matcher{r.selector()},
	})
	if l.try(rng, func(ctx context.Context, p *process) error {
		_, err := p.cluster.Requests.Propose(ctx, e)
		return err
	}) {
		r.deleted.Store(true)
		l.deletes.Add(1)
	}
}

func (l *load) reader(client int, m *machine, rng *rand.Rand) {
	seen := map[*register]int64{}
	incarnation := 0
	for l.ctx.Err() == nil {
		r := l.randomRegister(rng)
		acked := r.acked.Load()
		op := linear.Operation{Client: client, Call: l.now()}
		got, _, err := m.read(r, true)
		op.Return, op.Read = l.now(), got
		switch {
		case r.deleting.Load():
		case errors.Is(err, errCorrupt):
			l.w.Errorf("linearizable read of %s on %s: %v", r.labels(), m.id, err)
		case err == nil && (got < acked || got > r.sent.Load()):
			l.w.Errorf("linearizable read of %s on %s has %d samples, but %d were acknowledged before the read and %d were sent by its end",
				r.labels(), m.id, got, acked, r.sent.Load())
		case err == nil:
			l.reads.Add(1)
			r.add(op)
		}
		// Local reads on one process are monotonic, even across leader changes.
		got, now, err := m.read(r, false)
		if now != incarnation {
			clear(seen)
			incarnation = now
		}
		if err == nil && !r.deleting.Load() {
			if got < seen[r] {
				l.w.Errorf("local read of %s on %s has %d samples, an earlier one had %d", r.labels(), m.id, got, seen[r])
			}
			seen[r] = got
			l.localReads.Add(1)
		}
		sleepUpTo(rng, readerPause)
	}
}

// check resolves the writes with an unknown outcome from the final data, and checks that the
// history of each register is linearizable.
func (l *load) check(final map[string][]sample) {
	known := map[string]bool{}
	ops := 0
	for _, r := range l.registers {
		key := r.labels().String()
		known[key] = true
		got, err := r.count(final[key])
		gone := r.deleted.Load()
		switch {
		case err != nil:
			l.w.Errorf("%s: %v", key, err)
		case gone && got > 0:
			l.w.Errorf("%s has %d samples although it was deleted", key, got)
		case r.deleting.Load() && got == 0:
			gone = true
		case !gone && (got < r.acked.Load() || got > r.sent.Load()):
			l.w.Errorf("%s has %d samples, %d were acknowledged, %d sent", key, got, r.acked.Load(), r.sent.Load())
		}
		history := r.ops
		if u := r.unknown; u != nil && got == u.Write {
			u.Return = math.MaxInt64
			history = append(history, *u)
		}
		ops += len(history)
		if err := linear.Check(history); err != nil {
			l.w.Errorf("%s: %v", key, err)
		}
	}
	for key := range final {
		if !known[key] {
			l.w.Errorf("series that was never sent: %s", key)
		}
	}
	l.w.Logf("%d writes, %d of them with unknown outcome, %d linearizable and %d local reads, %d series, %d of them deleted, %d operations checked",
		l.writes.Load(), l.unknown.Load(), l.reads.Load(), l.localReads.Load(), len(l.registers), l.deletes.Load(), ops)
	for what, n := range map[string]int64{"reads": l.reads.Load(), "acknowledged writes": l.writes.Load() - l.unknown.Load()} {
		if n == 0 {
			l.w.Errorf("no %s", what)
		}
	}
}

// append writes sample v of r.
func (p *process) append(ctx context.Context, r *register, v int64) error {
	b := p.fsm.NewBatch()
	defer b.Release()
	b.Series(r.labels())
	b.Add(own.Sample{T: r.base + v, V: float64(v)})
	out, err := b.Commit(ctx, p.cluster.Requests)
	if err == nil && len(out.Refused) > 0 {
		p.m.w.Errorf("sample %d of %s was rejected on %s: %v", v, r.labels(), p.m.id, out.Refused)
	}
	return err
}

// read returns the number of samples in r, and the incarnation of the process that served the read.
func (m *machine) read(r *register, linearizable bool) (have int64, incarnation int, err error) {
	err = m.use(func(p *process) error {
		incarnation = p.incarnation
		if linearizable {
			ctx, cancel := context.WithTimeout(context.Background(), clientTimeout)
			defer cancel()
			// A query at the default level must leave the state current. Evaluating the register with
			// PromQL instead would only slow the simulation down.
			if _, err := (readCall{ctx, p, http.Header{}}).do(http.MethodGet, "/api/v1/query?query=1", nil); err != nil {
				return err
			}
		}
		all, err := p.dump(r.selector()...)
		if err == nil {
			have, err = r.count(all[r.labels().String()])
		}
		return err
	})
	return have, incarnation, err
}

// catchUp waits until the process has applied all entries that were acknowledged before the call.
func (p *process) catchUp(ctx context.Context) error {
	index, err := p.cluster.Requests.ReadIndex(ctx)
	if err != nil {
		return err
	}
	return p.fsm.Wait(ctx, index)
}

// dump returns the matching samples in the local state of the process.
func (p *process) dump(ms ...*labels.Matcher) (map[string][]sample, error) {
	return samplesOf(context.Background(), p.fsm, math.MinInt64/2, math.MaxInt64/2, ms...)
}

func samplesOf(ctx context.Context, from storage.Queryable, mint, maxt int64, ms ...*labels.Matcher) (map[string][]sample, error) {
	q, err := from.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	defer q.Close()
	out := map[string][]sample{}
	set := q.Select(ctx, true, nil, ms...)
	for set.Next() {
		it := set.At().Iterator(nil)
		var row []sample
		for it.Next() == chunkenc.ValFloat {
			t, v := it.At()
			row = append(row, sample{t, v})
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
		out[set.At().Labels().String()] = row
	}
	// A result with a warning may be incomplete, so it counts as an error and is not checked.
	return out, cmp.Or(set.Err(), errors.Join(set.Warnings().AsErrors()...))
}

// upTo returns a random duration in [0, d).
func upTo(rng *rand.Rand, d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }

func sleepUpTo(rng *rand.Rand, d time.Duration) { time.Sleep(upTo(rng, d)) }
