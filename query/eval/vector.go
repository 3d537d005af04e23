// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package eval

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"sync"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/util/annotations"

	"github.com/deucaliondb/deucalion/storage/querystats"
)

// vector is an instant vector expression whose columns have not been computed yet. It can be run
// once. Discarding it instead leaves its expression to the engine.
type vector struct {
	grid   *grid
	labels []labels.Labels // distinct and read-only; some series may turn out to have no points
	stages []stage         // the first one fills a column, and the others modify it
	cost   int             // rough number of samples and points to process per series
	// table is the result if there is only the stage that reads it.
	table *table
	// miscounted is set if the engine would continue to count other samples than those of the result,
	// such as scalar arguments. A selector cannot stand for such an expression.
	miscounted bool
}

// stage is one node of a vector.
type stage struct {
	// start returns the function with which a worker processes the series with index i. The calls
	// of start itself are not concurrent. Optional.
	start func(*worker) func(i int, c *column)
	// finish does the accounting once all series have been processed. Optional.
	finish func()
}

// then appends a stage.
func (v *vector) then(s stage) *vector {
	v.stages, v.table, v.cost = append(v.stages, s), nil, v.cost+v.grid.steps
	return v
}

// worker is one stage's view of a goroutine that runs a vector.
type worker struct {
	warnings annotations.Annotations
	decoded  *int // samples that the goroutine has decoded for its current run of series
}

const (
	// runCost is the number of samples and points in a run of series that a goroutine takes at a
	// time. It is large compared with waking a goroutine, and fits into a CPU's cache.
	runCost = 1 << 15
	// instantShare is the least cost for each goroutine of an instant query. Most are rules, which
	// nobody waits for, and which take less CPU time in total on one CPU.
	instantShare = 16 * runCost
	// maxRunLength limits the columns that a goroutine buffers.
	maxRunLength = 256
	// WorkerBytes is the usual memory of a goroutine's buffers.
	WorkerBytes = runCost * sampleBytes
)

// run computes the columns of v, on all idle CPUs if that is worthwhile. If consume is not nil, it
// is called for each column with points, in order and not concurrently. It must not keep the column.
func (e *evaluator) run(v *vector, consume func(i int, c *column)) {
	share := runCost
	if v.grid.steps == 1 {
		share = instantShare
	}
	n := max(1, min(e.MaxWorkers, len(v.labels), len(v.labels)*v.cost/share))
	if n > 1 {
		n = e.task.Widen(n)
		defer e.task.Widen(1)
	}
	p := &pass{evaluator: e, series: len(v.labels), consume: consume, parallel: n > 1}
	p.turn.L = &p.mu
	workers, pipelines := make([]worker, len(v.stages)*n), make([]*pipeline, n)
	for k := range pipelines {
		pipelines[k] = &pipeline{}
		for i, s := range v.stages {
			if s.start == nil {
				continue
			}
			w := &workers[i*n+k]
			w.decoded = &pipelines[k].decoded
			pipelines[k].stages = append(pipelines[k].stages, s.start(w))
		}
	}
	var others sync.WaitGroup
	for _, l := range pipelines[1:] {
		others.Go(querystats.Worker(e.ctx, func() { p.work(l) }))
	}
	p.work(pipelines[0])
	others.Wait()
	check(p.err)
	for _, s := range v.stages {
		if s.finish != nil {
			s.finish()
		}
	}
	for _, w := range workers {
		e.warnings.Merge(w.warnings)
	}
}

// pipeline is the state of one goroutine in a pass.
type pipeline struct {
	stages  []func(int, *column)
	columns []column
	decoded int
}

// pass distributes the series of a vector among goroutines. Each takes the next run of series,
// computes their columns, and consumes them once all earlier series have been consumed.
type pass struct {
	*evaluator
	series   int
	consume  func(int, *column)
	parallel bool

	mu              sync.Mutex
	turn            sync.Cond // signals a change of consumed or err
	taken, consumed int
	err             error
}

func (p *pass) work(l *pipeline) {
	defer p.recoverFailure()
	for length := 1; ; {
		from, to := p.take(length)
		if from == to {
			return
		}
		cost := p.compute(l, from, to)
		length = max(1, min(length*runCost/(cost+1), 4*length, maxRunLength))
	}
}

// take returns the next run of at most n series.
func (p *pass) take(n int) (from, to int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	check(p.err)
	from, p.taken = p.taken, min(p.taken+n, p.series)
	return from, p.taken
}

// compute processes a run of series, and returns its cost.
func (p *pass) compute(l *pipeline, from, to int) (cost int) {
	var buffered, bytes int
	l.decoded = 0
	for i := from; i < to; i++ {
		if (i-from)%16 == 0 {
			p.interrupt()
		}
		if buffered == len(l.columns) {
			l.columns = append(l.columns, column{evaluator: p.evaluator})
		}
		c := &l.columns[buffered]
		c.reset()
		for _, process := range l.stages {
			process(i, c)
		}
		switch cost += len(c.values); {
		case p.consume == nil:
		case p.parallel:
			// The length of the run was chosen for earlier series, which may have been smaller.
			if buffered, bytes = buffered+1, bytes+c.bytes(); i == to-1 || bytes > WorkerBytes {
				p.deliver(i+1-buffered, l.columns[:buffered])
				buffered, bytes = 0, 0
			}
		case !c.isEmpty():
			p.consume(i, c)
		}
	}
	return cost + l.decoded
}

// deliver waits until the series before from have been consumed, and then consumes columns.
func (p *pass) deliver(from int, columns []column) {
	check(p.awaitTurn(from))
	for i := range columns {
		if c := &columns[i]; !c.isEmpty() {
			p.consume(from+i, c)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.consumed += len(columns)
	p.turn.Broadcast()
}

func (p *pass) awaitTurn(from int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.consumed != from && p.err == nil {
		p.turn.Wait()
	}
	return p.err
}

// recoverFailure makes a panic fail the pass, with the error that the engine would report.
func (p *pass) recoverFailure() {
	var err error
	switch cause := recover().(type) {
	case nil:
		return
	case failure:
		err = cause.err
	case runtime.Error:
		p.Engine.Logger.Error("Panic during query evaluation", "err", cause, "stack", string(debug.Stack()))
		err = fmt.Errorf("unexpected error: %w", cause)
	default:
		err = fmt.Errorf("%v", cause)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err == nil {
		p.err = err
	}
	p.turn.Broadcast()
}

// collect runs v, and calls f for each column with points. The calls may be concurrent.
func (e *evaluator) collect(v *vector, f func(i int, c *column)) {
	e.run(v.then(stage{start: func(*worker) func(int, *column) {
		return func(i int, c *column) {
			if !c.isEmpty() {
				f(i, c)
			}
		}
	}}), nil)
}
