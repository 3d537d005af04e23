// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

// The code in restart*.go decides whether a node may restart on request without costing the quorum.
//
// The node itself decides, in its RestartGate. It first announces the restart, and then polls all
// members. Of two nodes that do so at the same time, at least one sees the announcement of the
// other, or cannot reach the other and so does not count on it. This needs no leader and no log
// entry, so it also works while the disks are too full to commit anything.

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// MaxRestartLag is the number of log entries that a node may lack and still count as caught up.
const MaxRestartLag = 256

// RestartMember is the part of a node's entry in /api/v1/cluster that a restart depends on.
type RestartMember struct {
	ID      string `json:"id"`
	Role    string `json:"role"`
	Version string `json:"version"`
	Voter   bool   `json:"voter"`
	// Restarting is set from a graceful shutdown until shortly after the node has returned.
	Restarting bool                   `json:"restarting"`
	Repairing  bool                   `json:"repairs"`
	Applied    uint64                 `json:"applied_index"`
	Lag        uint64                 `json:"lag"`
	Recovering string                 `json:"recovering"`
	Disk       string                 `json:"disk"`
	Err        string                 `json:"err"`
	Waiting    int64                  `json:"waiting_targets"`
	State      *protocol.RestartState `json:"restart"`
}

// Reachable reports whether the member has responded to the poll.
func (m RestartMember) Reachable() bool { return m.Role != "unreachable" }

// NotReady returns the reason that a reachable member is not ready or has not caught up, or "".
func (m RestartMember) NotReady() string {
	if m.State == nil {
		return "it has not reported its state"
	}
	return m.State.NotReady
}

// Unavailable returns the reason that the cluster cannot count on the member m, or "". The reason
// completes a sentence that starts with the name of the node.
//
// A node need not be ready if its disk is low, or if the disks of a majority are. It may be unable
// to catch up then, and a restart with new flags is a way out.
func Unavailable(m RestartMember, members []RestartMember) string {
	state := cmp.Or(m.State, &protocol.RestartState{})
	switch {
	case !m.Reachable():
		return "is unreachable"
	case state.Stopping:
		return "is shutting down"
	case m.Err != "":
		return "has failed: " + m.Err
	case state.Starting:
		return "is starting"
	case m.Recovering != "":
		return "cannot vote yet, because " + m.Recovering
	case m.Disk != "" || majorityLacksSpace(members):
		return ""
	case m.NotReady() != "":
		return "is not ready: " + m.NotReady()
	}
	return ""
}

func majorityLacksSpace(members []RestartMember) bool {
	withSpace := 0
	for _, m := range members {
		if m.Voter && m.Disk == "" {
			withSpace++
		}
	}
	return withSpace < majority(members)
}

func countVoters(members []RestartMember) (voters int) {
	for _, m := range members {
		if m.Voter {
			voters++
		}
	}
	return voters
}

func majority(members []RestartMember) int { return countVoters(members)/2 + 1 }

// RestartBusyError means that another node is restarting, so the refusal ends by itself.
type RestartBusyError struct{ Node string }

func (e RestartBusyError) Error() string { return fmt.Sprintf("node %s is restarting", e.Node) }

// isRestarting reports whether m is about to restart, or is not back from a recent shutdown.
func isRestarting(m RestartMember, members []RestartMember) bool {
	if m.State == nil { // The node has not responded.
		return m.Repairing || m.Restarting
	}
	return m.Repairing || m.State.Announced || m.Restarting && Unavailable(m, members) != ""
}

// CheckRestartSize returns an error if the cluster is too small to keep its quorum without any one
// voter.
func CheckRestartSize(members []RestartMember) error {
	const remedy = "restart each node on its machine, such as with \"sudo systemctl restart deucalion\", " +
		"which interrupts writes until the node is back; with three voters, a restart interrupts nothing"
	switch countVoters(members) {
	case 1:
		return fmt.Errorf("the cluster has only one voter, so a restart costs the quorum; %s", remedy)
	case 2:
		return fmt.Errorf("the cluster has only two voters and needs both, so a restart costs the quorum; %s", remedy)
	}
	return nil
}

// CheckRestart returns nil if node id may restart now. Nodes restart one at a time, and a voter
// only if a majority of the voters stays available without it.
func CheckRestart(id string, members []RestartMember) error {
	var (
		isVoter     bool
		available   int
		unavailable []string
	)
	for _, m := range members {
		reason := Unavailable(m, members)
		switch {
		case m.ID == id:
			isVoter = m.Voter
		case isRestarting(m, members):
			return RestartBusyError{m.ID}
		case m.Voter && reason == "":
			available++
		case m.Voter:
			unavailable = append(unavailable, fmt.Sprintf("node %s %s", m.ID, reason))
		}
	}
	if !isVoter || available >= majority(members) {
		return nil
	}
	if err := CheckRestartSize(members); err != nil {
		return err
	}
	return fmt.Errorf("a restart of node %s would cost the quorum, because %s", id, strings.Join(unavailable, ", and "))
}
