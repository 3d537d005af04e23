// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"encoding/json"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster/attribute"
	"github.com/deucaliondb/deucalion/cluster/health"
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
	// true if the offset is too large. See Clock.
	ClockOffset float64 `json:"clock_offset_seconds"`
	ClockOff    bool    `json:"clock_off,omitempty"`

	Times
	// Fitness, Process and Candidacy are only for use within this module.
	Fitness   health.Fitness `json:"fitness,omitzero"`
	Process   Process        `json:"process,omitzero"`
	Candidacy Candidacy      `json:"candidacy,omitzero"`
	// Told holds the encoded node attributes and, if they were requested, the status fields. Read
	// it through Attributes.
	Told map[string]json.RawMessage `json:"told,omitempty"`

	// The following fields are set by the Table that received the report.
	node     string
	stale    bool
	observer attribute.Observer
}

// Process describes one run of a node.
type Process struct {
	Run             string        `json:"run"` // See Options.Run.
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
	// LastTerm is the term of the entry at Report.LastIndex. It is only set if Report.Hears is empty.
	LastTerm uint64 `json:"last_term,omitempty"`
}

// readings holds the values of a Report that change all the time.
type readings struct {
	Applied     uint64         `json:"applied"`
	Commit      uint64         `json:"commit"`
	Last        uint64         `json:"last"`
	ClockOffset float64        `json:"offset,omitempty"`
	Fsync       health.Latency `json:"fsync,omitzero"`
	WantsWrite  bool           `json:"wants_write,omitempty"` // Follows each slow write.
	Times
}

func (r *Report) readings() readings {
	return readings{r.AppliedIndex, r.CommitIndex, r.LastIndex, r.ClockOffset, r.Fitness.Fsync, r.Fitness.WantsWrite, r.Times}
}

func (r *Report) setReadings(x readings) {
	r.AppliedIndex, r.CommitIndex, r.LastIndex = x.Applied, x.Commit, x.Last
	r.ClockOffset, r.Fitness.Fsync, r.Fitness.WantsWrite, r.Times = x.ClockOffset, x.Fsync, x.WantsWrite, x.Times
}

// sameState reports whether two reports differ at most in their readings.
func sameState(a, b Report) bool {
	state := func(r Report) Report {
		var kept readings
		if r.Hears == "" { // The length of the log decides who stands for election.
			kept.Last = r.LastIndex
		}
		r.setReadings(kept)
		r.Told, r.node, r.stale, r.observer = nil, "", false, nil
		return r
	}
	return maps.EqualFunc(a.Told, b.Told, slices.Equal[json.RawMessage]) && reflect.DeepEqual(state(a), state(b))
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
	s.Told, s.Times, s.Fitness, s.Process, s.Candidacy = nil, Times{}, health.Fitness{}, Process{}, Candidacy{}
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
