// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import "time"

// The protection against crash loops of cluster/quarantine.
var (
	// LastCrashField describes the crash that ended a node's previous process.
	LastCrashField = newStatusField[InflightCrash]("last_end")

	// QuarantinedField lists the work that is currently quarantined.
	QuarantinedField = newStatusField[[]QuarantinedWork]("held_back")

	// AnnounceCall exchanges the new work and the known crashes of two nodes.
	AnnounceCall = newHTTPCall[Announcement, Announcement]("/active/work", 16<<20)

	// LiftCall lifts a quarantine on a node.
	LiftCall = newHTTPCall[LiftRequest, struct{}]("/active/lift", 16<<20)
)

// InflightCrash describes a process that crashed or was killed.
type InflightCrash struct {
	Run string `json:"run"` // The random ID of the process.
	// At is the time of the last heartbeat.
	At time.Time `json:"at"`
	// UsedBytes and LimitBytes are the memory use and the memory limit at the last heartbeat.
	UsedBytes  int64          `json:"used_bytes,omitempty"`
	LimitBytes int64          `json:"limit_bytes,omitempty"`
	Doing      []InflightWork `json:"doing"`
}

// InflightWork describes an operation that was in flight.
type InflightWork struct {
	ID   uint64 `json:"id,string"`
	Kind string `json:"kind"`
	// Name identifies the operation, for example by query text or target URL. It may be truncated.
	Name  string    `json:"name"`
	Since time.Time `json:"since"`
	// First is true if the same operation had never completed before.
	First bool `json:"first,omitempty"`
}

// QuarantinedWork describes quarantined work.
type QuarantinedWork struct {
	ID    string    `json:"id,omitempty"` // Identifies the work for a lift.
	Kind  string    `json:"kind"`
	Name  string    `json:"name"`
	Nodes []string  `json:"nodes"` // Nodes that crashed while running it.
	Until time.Time `json:"until"` // When one node may try it again.
	// OnlyOn lists the nodes that reject the work. It is empty if all nodes do.
	OnlyOn []string `json:"only_on,omitempty"`
}

// Announcement lists the new work that a node is running.
type Announcement struct {
	Node string `json:"node"`
	Run  string `json:"run"`
	// Sequence number within a run, because messages can be reordered.
	Turn  uint64         `json:"turn"`
	Doing []InflightWork `json:"doing,omitempty"`
	// Sum is the hash of the crashes that the sender knows of. A response includes the crashes in
	// Ends if the hashes differ.
	Sum  uint64        `json:"sum,string"`
	Ends []CrashRecord `json:"ends,omitempty"`
	// Marks is like Sum, for CrashRecord.Witnessed and CrashRecord.Cleared.
	Marks uint64 `json:"marks,string,omitempty"`
	// Busy lists the announced work that the requesting node must wait for.
	Busy []uint64 `json:"busy,omitempty"`
}

// LiftRequest asks a peer to lift the quarantine of some work.
type LiftRequest struct {
	IDs []uint64 `json:"ids"`
	// Crashes are those that the sender knows of, so that they cannot reach the peer later without
	// the lift.
	Crashes []CrashRecord `json:"crashes"`
}

// CrashRecord describes the crash of a node. The nodes also store it.
type CrashRecord struct {
	Node string `json:"node"`
	InflightCrash
	// Guessed is true if a peer inferred the crash and the node has not reported it yet. Doing then
	// lists only the work that the node had announced, and may be incomplete.
	Guessed bool `json:"guessed,omitempty"`
	// Witnessed is true if another node saw the crash and kept running, which rules out a power cut.
	Witnessed bool `json:"witnessed,omitempty"`
	// Cleared lists the IDs of the work that this crash is no evidence against, because the work has
	// succeeded since or an operator has lifted its quarantine. It is never modified in place.
	Cleared []uint64 `json:"cleared,omitempty"`
}
