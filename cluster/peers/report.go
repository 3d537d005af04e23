// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// Values of Status.Role.
const (
	RoleLeader      = "leader"
	RoleFollower    = "follower"
	RoleNonvoter    = "nonvoter"
	RoleUnreachable = "unreachable"
)

// Report is a node's description of its own state, as a Table has received it.
type Report struct {
	protocol.NodeReport

	// The following fields are set by the Table that received the report.
	node     string
	stale    bool
	observer attribute.Observer
}

func readingsOf(r protocol.NodeReport) protocol.Readings {
	return protocol.Readings{Applied: r.AppliedIndex, Commit: r.CommitIndex, Last: r.LastIndex, ClockOffset: r.ClockOffset, Fsync: r.Fitness.Fsync, WantsWrite: r.Fitness.WantsWrite, Times: r.Times}
}

func setReadings(r *protocol.NodeReport, x protocol.Readings) {
	r.AppliedIndex, r.CommitIndex, r.LastIndex = x.Applied, x.Commit, x.Last
	r.ClockOffset, r.Fitness.Fsync, r.Fitness.WantsWrite, r.Times = x.ClockOffset, x.Fsync, x.WantsWrite, x.Times
}

// sameState reports whether two reports differ at most in their readings.
func sameState(a, b Report) bool {
	state := func(r Report) Report {
		var kept protocol.Readings
		if r.Hears == "" { // The length of the log decides who stands for election.
			kept.Last = r.LastIndex
		}
		setReadings(&r.NodeReport, kept)
		r.Told, r.node, r.stale, r.observer = nil, "", false, nil
		return r
	}
	return maps.EqualFunc(a.Told, b.Told, slices.Equal[json.RawMessage]) && reflect.DeepEqual(state(a), state(b))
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
	Alive   bool   `json:"alive"` // See Liveness.Alive.
	// Restarting is set from a graceful shutdown until the member has had time to reconnect.
	Restarting bool `json:"restarting,omitempty"`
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
// omits the fields that are only for other nodes.
func (s Status) MarshalJSON() ([]byte, error) {
	type plain Status
	attributes := s.Told
	s.Told, s.Times, s.Fitness, s.Process, s.Candidacy = nil, protocol.Times{}, health.Fitness{}, protocol.Process{}, protocol.Candidacy{}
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
