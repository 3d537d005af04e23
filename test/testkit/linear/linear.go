// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package linear checks register histories for linearizability with Porcupine.
package linear

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"
)

// checkTimeout limits the time spent on one history. It has no effect in simulated time, which
// stands still during the check.
const checkTimeout = time.Minute

// Operation is a write to a register or a linearizable read. The register is monotonic: writing a
// value below the current one has no effect. Times are in nanoseconds. A write with an unknown
// outcome has a Return time of math.MaxInt64.
type Operation struct {
	Client       int
	Write        int64 // 0 for a read
	Read         int64
	Call, Return int64
}

var monotonicRegister = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, in, out any) (bool, any) {
		written := in.(int64)
		if written > 0 {
			return true, max(state.(int64), written)
		}
		return out == state, state
	},
}

// Check returns an error unless the history of a register is linearizable.
func Check(ops []Operation) error {
	var history []porcupine.Operation
	for _, o := range ops {
		history = append(history, porcupine.Operation{ClientId: o.Client, Input: o.Write, Output: o.Read, Call: o.Call, Return: o.Return})
	}
	switch porcupine.CheckOperationsTimeout(monotonicRegister, history, checkTimeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Illegal:
		return fmt.Errorf("the history of %d operations is not linearizable", len(ops))
	default:
		return fmt.Errorf("the history of %d operations could not be checked within %s", len(ops), checkTimeout)
	}
}
