// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"

	"github.com/prometheus/prometheus/storage/remote"
)

// Shard describes a running shard of a remote-write queue.
type Shard struct {
	ID    uint64 // Unique within the process.
	Count int    // The number of shards that the queue runs.
	// Batches is the most that a shard holds, including those that it is filling and sending.
	Batches int
	// CancelAll makes all running shards drop their data and stop, even in a retry backoff.
	CancelAll context.CancelFunc
}

// CallingShard returns a function that describes the shard of m that calls it. Only the Store method
// of m's client may call that function, and not for a metadata request. The queue does not change
// the fields that it reads while a shard runs.
//
// Why: a queue does not report which samples it has delivered, so that must be inferred from the
// requests of each shard. It also has one deadline for resharding, which must not drop samples, and
// for stopping, which must be quick.
//
// Relies on: the fields QueueManager.shards, shards.queues, shards.hardShutdown and queue.batchQueue.
// A shard is one goroutine that sends its batches in order, and holds two more than its batchQueue.
//
// If that changes: for the fields, CallingShard returns an error, and remote write does not start. If
// a shard holds more, a failover can lose samples.
//
// Tests: TestCallingShard, and TestPositionNeverPassesUnsentSamples in monitor/remote.
//
// Upstream fix: a callback for the samples that a queue has finished with, and a context for Stop.
func CallingShard(m *remote.QueueManager) (func() Shard, error) {
	errChanged := errors.New("unsupported version of the Prometheus library: the shards of a remote-write queue have changed")
	shards := reflect.Indirect(reflect.ValueOf(m).Elem().FieldByName("shards"))
	if shards.Kind() != reflect.Struct {
		return nil, errChanged
	}
	queues, cancel := shards.FieldByName("queues"), shards.FieldByName("hardShutdown")
	if queues.Kind() != reflect.Slice || !cancel.IsValid() || cancel.Type() != reflect.TypeFor[context.CancelFunc]() {
		return nil, errChanged
	}
	batchQueue, found := queues.Type().Elem().Elem().FieldByName("batchQueue")
	if !found || batchQueue.Type.Kind() != reflect.Chan {
		return nil, errChanged
	}
	return func() Shard {
		waiting := queues.Index(0).Elem().FieldByIndex(batchQueue.Index).Cap()
		return Shard{
			ID: goroutineID(), Count: queues.Len(), Batches: waiting + 2,
			CancelAll: *(*context.CancelFunc)(cancel.Addr().UnsafePointer()),
		}
	}, nil
}

func goroutineID() (id uint64) {
	var stack [32]byte
	n := runtime.Stack(stack[:], false)
	_, _ = fmt.Sscanf(string(stack[:n]), "goroutine %d", &id) // TestCallingShard checks the format.
	return id
}
