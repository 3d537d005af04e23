// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"context"
	"fmt"
	"time"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

const defaultPutTimeout = 10 * time.Second

var (
	_ kv.Reader = (*FSM)(nil)
	_ kv.Writer = KVWriter{}
)

// KVWriter writes to the replicated key-value store through a Proposer. It is safe for concurrent
// use.
type KVWriter struct {
	Proposer Proposer
	// Timeout limits each Put, even if its context has a later deadline. The default is 10 seconds.
	Timeout time.Duration
	// Mode applies to each Put, except that fenced writes are always urgent.
	Mode entry.Mode
}

// Put implements kv.Writer. It returns an error that wraps ErrTermOver if the fencing term is
// over, and otherwise the errors of the Proposer.
func (w KVWriter) Put(ctx context.Context, term uint64, changes kv.Changes) error {
	data, err := EncodePut(term, changes)
	if data == nil {
		return err
	}
	timeout := w.Timeout
	if timeout <= 0 {
		timeout = defaultPutTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	mode := w.Mode
	if term != kv.Unfenced {
		// Fenced writes are the leader's own work, whose next step waits for this write.
		mode.Urgent = true
	}
	result, err := w.Proposer.ProposeWith(ctx, data, mode)
	if err == nil {
		err = result.appendError()
	}
	if err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

// EncodePut returns the log entry that applies changes under the given fencing term, or nil if
// there are no changes. The entry is an append without samples.
func EncodePut(term uint64, changes kv.Changes) ([]byte, error) {
	values, err := changes.Encoded()
	if len(values) == 0 {
		return nil, err
	}
	e := entry.Append{Claim: entry.WriteOptions{Term: term, Values: values}}
	return e.Encode(), nil
}
