// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retention

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// Keys of the replicated values that one leader leaves for the next.
const (
	stallKey     = "retention/stall"
	sizeLimitKey = "retention/size-limit"
)

// load returns the replicated record with the given key, and whether it exists.
func load[T any](f *fsm.FSM, key string) (record T, ok bool) {
	ok = json.Unmarshal(f.Value(key), &record) == nil
	return record, ok
}

// store replicates a record if it has changed. A nil record deletes the key.
func (k *keeper) store(ctx context.Context, key string, record any) (err error) {
	var value []byte
	if record != nil {
		if value, err = json.Marshal(record); err != nil {
			return err
		}
	}
	if bytes.Equal(value, k.fsm.Value(key)) {
		return nil
	}
	e := entry.Append{Claim: entry.Claim{Values: map[string][]byte{key: value}}}
	// Full disks reject records but accept cutoffs. The reload that shortens the retention must not
	// fail for that reason, and the next run of the duty retries.
	if _, err := k.cluster.ProposeHere(ctx, e.Encode()); err != nil && !errors.Is(err, cluster.ErrDiskFull) {
		return fmt.Errorf("record %s: %w", key, err)
	}
	return nil
}
