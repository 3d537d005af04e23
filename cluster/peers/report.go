// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"encoding/json"
	"errors"

	"github.com/deucaliondb/deucalion/internal/attribute"
	"github.com/deucaliondb/deucalion/internal/fitness"
)

// Values of Status.Role.
const (
	RoleLeader      = "leader"
	RoleFollower    = "follower"
	RoleNonvoter    = "nonvoter"
	RoleUnreachable = "unreachable"
)

// Report is a node's description of its own state, sent in response to a poll.
type Report struct {
	HTTPAddress string `json:"http_address"`
	Version     string `json:"version"`
	Level       uint32 `json:"level"` // The highest log format level that the node supports.

	Leader       bool     `json:"leader"`
	Term         uint64   `json:"term"`
	AppliedIndex uint64   `json:"applied_index"`
	CommitIndex  uint64   `json:"commit_index"`
	LastIndex    uint64   `json:"last_index"` // The last index in the node's log.
	Voters       []string `json:"voters,omitempty"`
	// Hears is the ID of the leader that the node has recently been in contact with, if any.
	Hears string `json:"hears,omitempty"`

	Recovering string `json:"recovering,omitempty"` // Why the node does not vote.
	// "low", "critical", or empty if there is enough free space.
	Disk    string `json:"disk,omitempty"`
	Damaged string `json:"damaged,omitempty"` // Describes corrupt data on the node's disk.
	Err     string `json:"err,omitempty"`     // Why the node has stopped taking part in Raft.
	// ClockOffset is how many seconds the node's clock is ahead of the trusted time. ClockOff is
	// true if the offset is too large. See Clock.
	ClockOffset float64 `json:"clock_offset_seconds"`
	ClockOff    bool    `json:"clock_off,omitempty"`

	Times
	// Fitness is not a node attribute, because it changes with every poll and would wake the callers
	// of Table.Changed. It is only for use within this module.
	Fitness fitness.Report `json:"fitness,omitzero"`
	// Told holds the encoded node attributes and, if they were requested, the status fields. Read
	// it through Attributes.
	Told map[string]json.RawMessage `json:"told,omitempty"`

	// The following fields are set by the Table that received the report.
	node     string
	stale    bool
	observer attribute.Observer
}

// Times holds a node's wall clock time and trusted time in Unix milliseconds. See Clock.Times.
type Times struct {
	Wall    int64 `json:"wall,omitempty"`
	Trusted int64 `json:"trusted,omitempty"`
}

// Attributes returns the node attributes in the report. They are stale if the report was already
// too old when Table.Get or Table.Within returned it.
func (r Report) Attributes() attribute.Set {
	return attribute.Set{Node: r.node, Values: r.Told, Stale: r.stale, Observer: r.observer}
}

// CannotLeadReason returns the reason that the node cannot be the leader, or "" if it can.
func (r *Report) CannotLeadReason() string {
	switch {
	case r.Err != "":
		return "has failed: " + r.Err
	case r.Recovering != "":
		return "cannot vote: " + r.Recovering
	case r.Disk != "":
		return "is low on disk space"
	case r.ClockOff:
		return "has a wrong clock"
	}
	return ""
}

// CanVote reports whether the node is able to vote, assuming that it is a voter.
func (r *Report) CanVote() bool { return r.Err == "" && r.Recovering == "" }

// Status describes one member of the cluster. For an unreachable member, Report holds only the
// gossip metadata and the error of the poll.
type Status struct {
	ID      string `json:"id"`
	Role    string `json:"role"`
	Address string `json:"raft_address"`
	Lag     uint64 `json:"lag"` // Entries behind the highest commit index of any member.
	Voter   bool   `json:"voter"`
	Alive   bool   `json:"alive"` // Whether gossip considers the member alive.
	Report
}

// Attributes returns the member's attributes and status fields. They are stale if the member is
// unreachable.
func (s Status) Attributes() attribute.Set {
	set := s.Report.Attributes()
	set.Node, set.Stale = s.ID, s.Role == RoleUnreachable
	return set
}

// UnmarshalJSON is the inverse of MarshalJSON. It cannot distinguish attributes from the fixed
// fields, so Told receives both.
func (s *Status) UnmarshalJSON(b []byte) error {
	type plain Status
	return errors.Join(json.Unmarshal(b, (*plain)(s)), json.Unmarshal(b, &s.Told))
}

// MarshalJSON encodes the attributes and status fields at the same level as the fixed fields, and
// omits Times and Fitness.
func (s Status) MarshalJSON() ([]byte, error) {
	type plain Status
	attributes := s.Told
	s.Told, s.Times, s.Fitness = nil, Times{}, fitness.Report{}
	b, err := json.Marshal(plain(s))
	if err != nil || len(attributes) == 0 {
		return b, err
	}
	more, err := json.Marshal(attributes)
	if err != nil {
		return nil, err
	}
	return append(append(b[:len(b)-1], ','), more[1:]...), nil
}
