// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// ContainsAfter reports whether the local log has an entry after index whose payload satisfies match.
// It includes the entries that are not applied, so Raft must not be running.
func (r *Reader) ContainsAfter(index uint64, match func(payload []byte) bool) (bool, error) {
	last, err := r.Log.LastIndex()
	if err != nil {
		return false, err
	}
	first := max(index+1, r.FirstLogIndex())
	for i := last; i >= first; i-- {
		var l raft.Log
		if err := r.Log.GetLog(i, &l); err != nil {
			return false, fmt.Errorf("log entry %d: %w", i, err)
		}
		if l.Type == raft.LogCommand && match(l.Data) {
			return true, nil
		}
	}
	return false, nil
}
