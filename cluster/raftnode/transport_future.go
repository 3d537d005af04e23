// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"reflect"

	"github.com/hashicorp/raft"
)

// withShutdownCh makes f.Error return once dead is closed, which the caller does when Raft shuts
// down. It must be called before anything waits on f.
//
// Workaround: on shutdown, hashicorp/raft 1.7.3 drops its queued entries, both proposed ones and
// committed but unapplied ones, and Error on their futures blocks forever. Each future has a
// ShutdownCh field for this case, but Raft leaves it nil in the futures that it returns.
//
// Cost: one reflective field lookup per future. Test: TestForgottenFutures. The workaround can be
// removed when Raft completes these futures or sets the channel.
func withShutdownCh(f raft.Future, dead chan struct{}) raft.Future {
	v := reflect.Indirect(reflect.ValueOf(f))
	if v.Kind() != reflect.Struct {
		return f
	}
	end := reflect.ValueOf(dead)
	if c := v.FieldByName("ShutdownCh"); c.IsValid() && c.CanSet() && c.Type() == end.Type() && c.IsNil() {
		c.Set(end)
	}
	return f
}

// LazyFuture is a raft.Future that defers the call into Raft until Error is called. It is needed
// because Raft.Snapshot blocks until Raft's snapshot goroutine is free.
type LazyFuture func() error

// Error implements raft.Future.
func (f LazyFuture) Error() error { return f() }
