// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"
)

const (
	// missingVoterDelay is how long a voter must be unavailable before a warning is logged. It is
	// longer than the restart after a crash takes.
	missingVoterDelay  = 30 * time.Second
	missingVoterRepeat = time.Hour
)

// Quorum describes how many voters are available and how many more failures the cluster tolerates.
type Quorum struct {
	Voters    int `json:"voters"`
	Reachable int `json:"reachable_voters"`
	// FailureTolerance is the number of additional voters that can fail without a loss of quorum.
	// It is also 0 if the quorum is already lost.
	FailureTolerance int `json:"failure_tolerance"`

	missing     []string // Voters that are unreachable or unable to vote.
	unreachable []string // The subset of missing that is unreachable, and not known to be running.
	planned     bool     // Whether all missing voters are restarting gracefully.
}

func newQuorum(voters int, missing, unreachable []string) Quorum {
	reachable := voters - len(missing)
	return Quorum{voters, reachable, max(reachable-Majority(voters), 0), missing, unreachable, false}
}

// Majority returns the quorum size for the given number of voters.
func Majority(voters int) int { return voters/2 + 1 }

// Quorum returns the quorum as this node sees it. A voter is available if it has responded recently
// or is this node.
func (t *Table) Quorum(voters []string, self string) Quorum {
	var missing, unreachable []string
	for _, id := range voters {
		if id == self || t.Responsive(id) {
			continue
		}
		missing = append(missing, id)
		if t.Liveness(id) != Unreachable {
			unreachable = append(unreachable, id)
		}
	}
	q := newQuorum(len(voters), missing, unreachable)
	q.planned = len(missing) > 0 && !slices.ContainsFunc(missing, func(id string) bool { return !t.Restarting(id, 0) })
	return q
}

// QuorumOf returns the quorum according to the members' own reports. A voter is available if it is
// reachable and able to vote.
func QuorumOf(members []Status) Quorum {
	count := 0
	var missing, unreachable []string
	for _, s := range members {
		if !s.Voter {
			continue
		}
		count++
		if s.Role == RoleUnreachable && !s.Alive {
			unreachable = append(unreachable, s.ID)
		}
		if s.Role == RoleUnreachable || !s.CanVote() {
			missing = append(missing, s.ID)
		}
	}
	return newQuorum(count, missing, unreachable)
}

// Lost reports whether fewer than a majority of the voters are available.
func (q Quorum) Lost() bool { return q.Reachable < Majority(q.Voters) }

// Warning describes the effect of the missing voters and the remedy. It returns "" if all voters
// are available.
func (q Quorum) Warning() string {
	if len(q.missing) == 0 {
		return ""
	}
	s := fmt.Sprintf("%d of %d voters are available (unavailable: %s): ", q.Reachable, q.Voters, strings.Join(q.missing, ", "))
	switch {
	case q.Lost():
		return s + fmt.Sprintf("no quorum, so nothing can be written until there are %d; start the other nodes with their data; "+
			"if their data is permanently lost, deucalion recover creates a single-node cluster from the data of one node", Majority(q.Voters))
	case q.FailureTolerance == 0:
		s += "one more failure stops all writes"
	default:
		s += fmt.Sprintf("%d more can fail before writes stop", q.FailureTolerance)
	}
	if len(q.unreachable) > 0 {
		s += "; restart or replace the missing nodes, or remove those that will not return: deucalion remove-peer --id=" + q.unreachable[0]
	}
	return s
}

// QuorumWatch logs when the quorum is lost or regained. On the leader, it also warns about
// individual missing voters.
type QuorumWatch struct {
	Lost bool // Whether the last round of polls found no quorum.

	missing     string
	nextWarning time.Time // When to log the next warning about the missing voters.
}

// Observe takes the result of a round of polls and logs any change.
func (w *QuorumWatch) Observe(q Quorum, isLeader bool, logger *slog.Logger) {
	switch now := q.Lost(); {
	case now && !w.Lost:
		logger.Warn("Lost contact with a quorum of the voters", "voters", q.Voters, "reachable", q.Reachable)
	case !now && w.Lost:
		logger.Info("In contact with a quorum of the voters", "voters", q.Voters, "reachable", q.Reachable)
	case isLeader && w.warningDue(q, time.Now()):
		logger.Warn(q.Warning())
	}
	w.Lost = q.Lost()
}

// warningDue reports whether a warning about missing voters should be logged now.
func (w *QuorumWatch) warningDue(q Quorum, now time.Time) bool {
	if missing := strings.Join(q.missing, " "); missing != w.missing {
		w.missing, w.nextWarning = missing, now.Add(missingVoterDelay)
	}
	if w.missing == "" || q.planned || now.Before(w.nextWarning) {
		return false
	}
	w.nextWarning = now.Add(missingVoterRepeat)
	return true
}
