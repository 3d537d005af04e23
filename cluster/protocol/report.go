// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import (
	"encoding/json"
	"time"

	"github.com/deucaliondb/deucalion/cluster/health"
)

// ReportCall returns a node's report, which also carries its attributes and status fields. Through
// it, cluster/peers watches every member. A response may be a BriefReportResponse.
var ReportCall = newSequence[ReportRequest, ReportResponse]("report")

// NodeReport is a node's description of its own state, sent in response to a poll.
type NodeReport struct {
	HTTPAddress string `json:"http_address"`
	Version     string `json:"version"`
	Level       uint32 `json:"level"` // The highest log format level that the node supports.

	Leader       bool     `json:"leader"`
	Term         uint64   `json:"term"`
	AppliedIndex uint64   `json:"applied_index"`
	CommitIndex  uint64   `json:"commit_index"`
	LastIndex    uint64   `json:"last_index"` // The last index in the node's log.
	Voters       []string `json:"voters,omitempty"`
	// Hears is the ID of the leader that the node follows. It is empty if the node knows no leader,
	// or has given up on it.
	Hears string `json:"hears,omitempty"`

	Recovering string `json:"recovering,omitempty"` // Why the node does not vote.
	// "low", "critical", or empty if there is enough free space.
	Disk    string `json:"disk,omitempty"`
	Damaged string `json:"damaged,omitempty"` // Describes corrupt data on the node's disk.
	Err     string `json:"err,omitempty"`     // Why the node has stopped taking part in Raft.
	// Reclaiming is set if Disk is, but the node expects to recover without dropping samples.
	Reclaiming bool `json:"reclaiming,omitempty"`
	// ClockOffset is how many seconds the node's clock is ahead of the trusted time. ClockOff is
	// true if the offset is too large. See peers.Clock.
	ClockOffset float64 `json:"clock_offset_seconds"`
	ClockOff    bool    `json:"clock_off,omitempty"`

	Times
	// Fitness, Process and Candidacy are only for use within this module.
	Fitness   health.Fitness `json:"fitness,omitzero"`
	Process   Process        `json:"process,omitzero"`
	Candidacy Candidacy      `json:"candidacy,omitzero"`
	// Told holds the encoded node attributes and, if they were requested, the status fields. Read
	// it through peers.Report.Attributes.
	Told map[string]json.RawMessage `json:"told,omitempty"`
}

// PollRequest is the request of a poll.
type PollRequest struct {
	// All requests the node's status fields in addition to its attributes.
	All bool `json:"all,omitempty"`
}

// ReportRequest extends a poll.
type ReportRequest struct {
	PollRequest
	From string `json:"from,omitempty"`
	Run  string `json:"run,omitempty"`
	// The response waits for up to Hold while the version of the report is Version.
	Version uint64        `json:"report_version,omitempty"`
	Hold    time.Duration `json:"hold,omitempty"`
	// Relay lists the nodes whose reports the sender cannot get itself.
	Relay []string `json:"relay,omitempty"`
	// Sequence permits further responses after the first.
	Sequence bool `json:"sequence,omitempty"`
}

// ReportResponse is a node's report, and those that it relays.
type ReportResponse struct {
	NodeReport
	Version  uint64                   `json:"report_version,omitempty"` // 0 if the node holds no requests.
	Held     time.Duration            `json:"held,omitempty"`
	Relayed  map[string]RelayedReport `json:"relayed,omitempty"`
	More     bool                     `json:"more,omitempty"`     // Whether another response may follow.
	Readings *Readings                `json:"readings,omitempty"` // Only set in a BriefReportResponse.
}

// BriefReportResponse replaces a ReportResponse if nothing else has changed since the previous
// response.
type BriefReportResponse struct {
	Readings Readings      `json:"readings"`
	Held     time.Duration `json:"held,omitempty"`
	More     bool          `json:"more,omitempty"`
}

// RelayedReport is the report of a third node, as the responding node has received it.
type RelayedReport struct {
	Report NodeReport    `json:"report"`
	Age    time.Duration `json:"age"`
}

// Process describes one run of a node.
type Process struct {
	Run             string        `json:"run"` // See peers.Options.Run.
	ElectionTimeout time.Duration `json:"election_timeout"`
	Stopping        bool          `json:"stopping,omitempty"` // A graceful shutdown has begun.
}

// Candidacy holds the facts from which the followers decide whether to replace the leader, and with
// which node.
type Candidacy struct {
	// Stalled is how long a leader has had pending entries without applying any. It is 0 for a short
	// wait.
	Stalled time.Duration `json:"stalled,omitempty"`
	// SlowTransfers changes while a leader sees entries advance on a slow link. Its followers then keep
	// waiting for the entries that they have forwarded.
	SlowTransfers uint64 `json:"slow_transfers,omitempty"`
	// Resigned means that the node will not lead in its current term, and has named no successor.
	Resigned bool `json:"resigned,omitempty"`
	// Campaigning means that the node is in Raft's candidate state.
	Campaigning bool `json:"campaigning,omitempty"`
	// Deposed means that the node has recently lost the leadership without transferring it.
	Deposed bool `json:"deposed,omitempty"`
	// Abstains means that the node will not stand for election.
	Abstains bool `json:"abstains,omitempty"`
	// LastTerm is the term of the entry at NodeReport.LastIndex. It is only set without a leader.
	LastTerm uint64 `json:"last_term,omitempty"`
}

// Readings holds the values of a NodeReport that change all the time.
type Readings struct {
	Applied     uint64         `json:"applied"`
	Commit      uint64         `json:"commit"`
	Last        uint64         `json:"last"`
	ClockOffset float64        `json:"offset,omitempty"`
	Fsync       health.Latency `json:"fsync,omitzero"`
	WantsWrite  bool           `json:"wants_write,omitempty"` // Follows each slow write.
	Times
}

// Times holds a node's wall clock time and trusted time in Unix milliseconds. See peers.Clock.
type Times struct {
	Wall    int64 `json:"wall,omitempty"`
	Trusted int64 `json:"trusted,omitempty"`
}
