// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftlog

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// ScanAfter passes the payload of each entry after index to visit, in order, and returns the last
// index of the local log. It includes the entries that are not applied, so Raft must not be running.
func (r *Reader) ScanAfter(index uint64, visit func(payload []byte)) (last uint64, _ error) {
	last, err := r.Log.LastIndex()
	if err != nil {
		return 0, err
	}
	for i := max(index+1, r.FirstLogIndex()); i <= last; i++ {
		var l raft.Log
		if err := r.Log.GetLog(i, &l); err != nil {
			return 0, fmt.Errorf("log entry %d: %w", i, err)
		}
		if l.Type == raft.LogCommand {
			visit(l.Data)
		}
	}
	return last, nil
}
