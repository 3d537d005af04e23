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
)

// InflightCrash describes a process that crashed or was killed.
type InflightCrash struct {
	Run string `json:"run"` // random InflightID of the process; see InflightFile.Run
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
	ID    string    `json:"id,omitempty"` // Identifies the work for Lift.
	Kind  string    `json:"kind"`
	Name  string    `json:"name"`
	Nodes []string  `json:"nodes"` // Nodes that crashed while running it.
	Until time.Time `json:"until"` // When one node may try it again.
	// OnlyOn lists the nodes that reject the work. It is empty if all nodes do.
	OnlyOn []string `json:"only_on,omitempty"`
}
