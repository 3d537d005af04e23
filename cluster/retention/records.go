// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"context"
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// Replicated records that carry the retention task's state from one leader to the next.
var (
	stallKey     = kv.BindJSON[stall](kv.RetentionStall)
	sizeLimitKey = kv.BindJSON[sizeLimit](kv.RetentionSizeLimit)
)

// load returns a replicated record. ok is false if the record is absent or cannot be decoded.
func load[T any](f *fsm.FSM, key kv.Key[T]) (record T, ok bool) {
	record, found, err := key.Get(f)
	return record, found && err == nil
}

// store replicates a record if it has changed. A nil record deletes the key.
func store[T any](ctx context.Context, rc *controller, key kv.Key[T], record *T) error {
	var changes kv.Changes
	if record == nil {
		key.Delete(&changes)
	} else {
		key.Set(&changes, *record)
	}
	changes.DropUnchanged(rc.fsm)
	// A reload must not fail because full disks reject a record. The next run of the task retries.
	if err := rc.cluster.Requests.PutAsLeader(ctx, changes); err != nil && !errors.Is(err, cluster.ErrDiskFull) {
		return fmt.Errorf("record %s: %w", key.Name(), err)
	}
	return nil
}
