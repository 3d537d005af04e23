// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"time"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// Raft snapshots, which cluster/maintenance takes and fetches.
var (
	// SnapshotTimeField is the time of a node's newest snapshot.
	SnapshotTimeField = newStatusField[time.Time]("snapshot_time")

	// CatchUpField is reported while a node fetches a snapshot.
	CatchUpField = newStatusField[CatchUpProgress]("catch_up")
)

// The consistency checks of cluster/consistency.
var (
	// DigestField is the result of the latest comparison.
	DigestField = newStatusField[DigestStatus]("digest")
)

// CatchUpProgress describes a snapshot catch-up in progress.
type CatchUpProgress struct {
	Snapshot string `json:"snapshot"`
	Source   string `json:"source"` // ID of the node that serves the snapshot.
	Index    uint64 `json:"index"`  // Raft index of the snapshot.
	// FromIndex is the index of the local snapshot whose blocks are reused, or 0 if there is none.
	FromIndex    uint64 `json:"from_index"`
	FetchBytes   int64  `json:"fetch_bytes"`   // Total to download, or 0 if not known yet.
	FetchedBytes int64  `json:"fetched_bytes"` // Downloaded so far.
	KeptBytes    int64  `json:"kept_bytes"`    // Reused from local blocks.
	Started      string `json:"started"`       // Start time in RFC 3339 format.
	Err          string `json:"err,omitempty"` // Error of the last attempt.
	// Step is the current step, with the time left. Its Ticks change while the catch-up makes progress.
	Step progress.Status `json:"step,omitzero"`
}

// DigestStatus is the result of the latest comparison that a node has received since it started.
type DigestStatus struct {
	Index  uint64    `json:"index"`
	Time   time.Time `json:"time"`
	Result string    `json:"result"`
	// This node's data differs from the majority's or is unreadable.
	Differing bool `json:"differing"`
}
