// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/util/annotations"
)

// minInterruptedSamples is the size of a window beside which a check costs little.
const minInterruptedSamples = 128

var (
	installInterrupts sync.Once
	// callContexts maps the address of a call's first argument to the context of its query.
	callContexts sync.Map
)

// InstallInterrupts enables Interruptible, and changes nothing for other queries. The first call
// must not be concurrent with a query of any engine.
func InstallInterrupts() {
	installInterrupts.Do(func() {
		for name, f := range parser.Functions {
			call := promql.FunctionCalls[name]
			if call == nil || !takesRange(f) {
				continue
			}
			promql.FunctionCalls[name] = func(
				scalars []promql.Vector, window promql.Matrix, args parser.Expressions, helper *promql.EvalNodeHelper,
			) (promql.Vector, annotations.Annotations) {
				if len(window) > 0 && len(args) > 0 && len(window[0].Floats)+len(window[0].Histograms) >= minInterruptedSamples {
					interruptIfDone(&args[0])
				}
				return call(scalars, window, args, helper)
			}
		}
	})
}

func takesRange(f *parser.Function) bool { return slices.Contains(f.ArgTypes, parser.ValueTypeMatrix) }

// interruptIfDone panics, which is how the engine reports errors during an evaluation.
func interruptIfDone(firstArgument *parser.Expr) {
	ctx, ok := callContexts.Load(firstArgument)
	if !ok {
		return
	}
	const phase = "expression evaluation"
	switch err := ctx.(context.Context).Err(); {
	case errors.Is(err, context.DeadlineExceeded):
		panic(promql.ErrQueryTimeout(phase))
	case err != nil:
		panic(promql.ErrQueryCanceled(phase))
	}
}

// Interruptible makes the range functions of q stop at the next step once ctx is done. Call it
// before q.Exec, and call release afterwards. It needs InstallInterrupts.
//
// Why: the engine checks its context only between the series of a range function. With nested
// subqueries, one series can take hours.
//
// Relies on: the engine calling the functions in promql.FunctionCalls with the argument slices of
// the statement, and recovering an error from a panic.
//
// If that changes: such queries keep running after they are canceled. Only the tests detect this.
//
// Tests: TestInterruptible.
//
// Upstream fix: a check of the context in the loop over the steps.
func Interruptible(ctx context.Context, q promql.Query) (release func()) {
	var keys []*parser.Expr
	parser.Inspect(q.Statement().(*parser.EvalStmt).Expr, func(node parser.Node, _ []parser.Node) error {
		call, ok := node.(*parser.Call)
		if ok && len(call.Args) > 0 && takesRange(call.Func) {
			keys = append(keys, &call.Args[0])
			callContexts.Store(&call.Args[0], ctx)
		}
		return nil
	})
	return func() {
		for _, key := range keys {
			callContexts.Delete(key)
		}
	}
}
