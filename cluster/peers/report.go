// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/attribute"
)

// Roles of a member.
const (
	RoleLeader      = "leader"
	RoleFollower    = "follower"
	RoleNonvoter    = "nonvoter"
	RoleUnreachable = "unreachable"
)

// Report is what a node tells the others of itself.
type Report struct {
	HTTPAddress string `json:"http_address"`
	Version     string `json:"version"`
	Level       uint32 `json:"level"` // of the log format that the node knows

	Leader       bool     `json:"leader"`
	Term         uint64   `json:"term"`
	AppliedIndex uint64   `json:"applied_index"`
	CommitIndex  uint64   `json:"commit_index"`
	LastIndex    uint64   `json:"last_index"` // of the log
	Voters       []string `json:"voters,omitempty"`
	// Hears is the leader that the node is in contact with.
	Hears string `json:"hears,omitempty"`

	Recovering string `json:"recovering,omitempty"` // why the node has no vote
	Disk       string `json:"disk,omitempty"`       // "low" or "critical"
	Damaged    string `json:"damaged,omitempty"`    // what on the node's disk is not what was written
	Err        string `json:"err,omitempty"`        // why the node takes no part
	// ClockOffset is how many seconds the node's clock is ahead of the other nodes'; ClockOff tells that it is too much.
	ClockOffset float64 `json:"clock_offset_seconds"`
	ClockOff    bool    `json:"clock_off,omitempty"`

	Times
	// Told is what the features of the node tell, by name.
	Told map[string]json.RawMessage `json:"told,omitempty"`

	// The following fields are set by the Table that received the report.
	node     string
	stale    bool
	observer attribute.Observer
}

// Times are those of a node in Unix milliseconds, see Clock.Tell.
type Times struct {
	Wall    int64 `json:"wall,omitempty"`
	Trusted int64 `json:"trusted,omitempty"`
}

// Attributes returns the node attributes in the report. They are stale if the report was already too
// old when Table.Get or Table.Within returned it.
func (r Report) Attributes() attribute.Set {
	return attribute.Set{Node: r.node, Values: r.Told, Stale: r.stale, Observer: r.observer}
}

// Unfit says why the node cannot lead, "" if it can.
func (r *Report) Unfit() string {
	switch {
	case r.Err != "":
		return "is broken: " + r.Err
	case r.Recovering != "":
		return "has no vote: " + r.Recovering
	case r.Disk != "":
		return "has too little room on its disk"
	case r.ClockOff:
		return "has a wrong clock"
	}
	return ""
}

// Votes tells whether the node, if it is a voter, can vote.
func (r *Report) Votes() bool { return r.Err == "" && r.Recovering == "" }

// Status is one member of the cluster, as it says itself; an unreachable one has only what others know.
type Status struct {
	ID      string `json:"id"`
	Role    string `json:"role"`
	Address string `json:"raft_address"`
	Lag     uint64 `json:"lag"` // entries behind the highest commit index of all answers
	Voter   bool   `json:"voter"`
	Alive   bool   `json:"alive"` // by gossip
	Report
}

// Attributes returns the member's attributes and status fields. They are stale if the member is
// unreachable.
func (s Status) Attributes() attribute.Set {
	set := s.Report.Attributes()
	set.Node, set.Stale = s.ID, s.Role == RoleUnreachable
	return set
}

// UnmarshalJSON reads what MarshalJSON has written. Told has all of it.
func (s *Status) UnmarshalJSON(b []byte) error {
	type plain Status
	return errors.Join(json.Unmarshal(b, (*plain)(s)), json.Unmarshal(b, &s.Told))
}

// MarshalJSON puts what the features tell beside the rest.
func (s Status) MarshalJSON() ([]byte, error) {
	type plain Status
	told := s.Told
	s.Told, s.Times = nil, Times{}
	b, err := json.Marshal(plain(s))
	if err != nil || len(told) == 0 {
		return b, err
	}
	more, err := json.Marshal(told)
	if err != nil {
		return nil, err
	}
	return append(append(b[:len(b)-1], ','), more[1:]...), nil
}

// keptElections bounds what a node remembers.
const keptElections = 64

// Election is a change of the leader, as one node saw it.
type Election struct {
	Time   time.Time `json:"time"`
	Term   uint64    `json:"term"`
	Leader string    `json:"leader"` // node id; "" when the node lost sight of the leader
}

// Elections are the newest that this node has seen since it started, oldest first. Goroutine-safe.
type Elections struct {
	mu   sync.Mutex // protects the following
	seen []Election
}

// Note adds an election, unless it says what the one before does.
func (e *Elections) Note(at time.Time, term uint64, leader string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if n := len(e.seen); n > 0 {
		last := e.seen[n-1]
		if last.Leader == leader && (last.Term == term || leader == "") {
			return
		}
	} else if leader == "" {
		return // nothing is known yet
	}
	e.seen = append(e.seen, Election{Time: at.UTC(), Term: term, Leader: leader})
	e.seen = e.seen[max(0, len(e.seen)-keptElections):]
}

// List returns them.
func (e *Elections) List() []Election {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.seen)
}
