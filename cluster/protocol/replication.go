// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// Writes and linearizable reads, which cluster/replication passes to the leader.
var (
	// ProposeCall forwards an entry to the leader.
	ProposeCall = newBinaryCall("propose", "a log entry", "an fsm.Result")

	// ProposeScrapesCall forwards the scrapes of one beat. The leader may wait for those of other
	// nodes.
	ProposeScrapesCall = newBinaryCall("propose-scrapes",
		"the longest wait in nanoseconds, and a frame for each log entry", "a frame for each fsm.Result")

	// FlushScrapesCall makes a follower forward its scrapes now, and returns when they are committed.
	FlushScrapesCall = newBinaryCall("flush-scrapes", nothing, nothing)

	// ReadIndexCall returns the index that a follower must apply before a linearizable read.
	ReadIndexCall = newBinaryCall("read-index", "the follower's position, term and ID", "a log index and the leader's term")

	// TermCall lets the leader confirm that a voter knows no later term.
	TermCall = newBinaryCall("term", nothing, "a term")

	// AwaitCall returns once a node has applied an entry.
	AwaitCall = newLongPoll[AwaitRequest, AwaitResponse]("await")
)

// Raft snapshots, which cluster/maintenance takes and fetches.
var (
	// SnapshotTimeField is the time of a node's newest snapshot.
	SnapshotTimeField = newStatusField[time.Time]("snapshot_time")

	// CatchUpField is reported while a node fetches a snapshot.
	CatchUpField = newStatusField[CatchUpProgress]("catch_up")

	// SnapshotAfterCall returns once a node has a snapshot that includes the given log index.
	SnapshotAfterCall = newLongPoll[uint64, struct{}]("snapshot-after")

	// FilesPath serves the files of snapshots and imports. Its client is transport.FileSource.
	FilesPath = newPath(transport.FilePath, "parameters that name a file and an offset", "the file")
)

// The consistency checks of cluster/consistency.
var (
	// DigestField is the result of the latest comparison.
	DigestField = newStatusField[DigestStatus]("digest")

	// DigestCall returns a node's hashes at a digest entry.
	DigestCall = newLongPoll[DigestRequest, fsm.DigestResult]("digest")

	// DigestOutcomeCall tells a node the result of a comparison.
	DigestOutcomeCall = newCall[DigestReport, struct{}]("digest-outcome")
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

// AwaitRequest asks a node to call replication.Path.AwaitLocal.
type AwaitRequest struct {
	Index uint64 `json:"index"`
	Task  string `json:"task,omitempty"`
}

// AwaitResponse is the response to an AwaitRequest.
type AwaitResponse struct {
	// CatchingUp means that the node has not done the work, and must not be waited for.
	CatchingUp bool `json:"catching_up,omitempty"`
}

// DigestRequest identifies a digest entry.
type DigestRequest struct {
	Index uint64 `json:"index"`
	ID    string `json:"id"`
}

// DigestReport is the result of comparing the members' data at one log index.
type DigestReport struct {
	ID     string            `json:"id"`
	Index  uint64            `json:"index"`
	Time   time.Time         `json:"time"`
	Ranges []entry.TimeRange `json:"ranges"`
	// Partial is set if the caller has asked for a part of the ranges, and older samples remain.
	Partial bool `json:"partial,omitempty"`
	// Scheduled is true for the leader's periodic comparison, and false for one on demand.
	Scheduled bool   `json:"scheduled"`
	Result    string `json:"result"`
	// Differing lists the members whose hashes differ from the majority's. If there is no majority,
	// it lists all members that responded.
	Differing []string     `json:"differing,omitempty"`
	Nodes     []DigestNode `json:"nodes"`
}

// DigestNode is one member's result in a DigestReport.
type DigestNode struct {
	ID      string            `json:"id"`
	Differs bool              `json:"differs"`
	Missing string            `json:"missing,omitempty"` // Why Result is nil.
	Result  *fsm.DigestResult `json:"result,omitempty"`
}
