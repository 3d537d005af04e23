// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"cmp"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
)

// This file decides which voter stands for election after the leader is lost. All voters run the same
// decision on the same reports, so usually only one of them campaigns. Raft's safety does not depend on
// that.

// chooseSuccessor returns the voter that should campaign, given the number of voters and the fresh
// reports of those that respond. It returns "" unless a majority has given up on the leader. That takes
// the place of Raft's pre-vote: a node that alone cannot reach the leader must not depose it.
//
// unanimous is false if a voter besides the leader still follows it.
func chooseSuccessor(voters int, reports map[string]peers.Report) (successor string, unanimous bool) {
	unanimous = true
	var electorate []peers.Report
	var candidates []string
	for id, r := range reports {
		unanimous = unanimous && (r.Hears == "" || r.Leader)
		if r.Hears != "" || !r.CanVote() {
			continue
		}
		electorate = append(electorate, r)
		if !r.Candidacy.Abstains && r.Fitness.ReachesQuorum(voters) {
			candidates = append(candidates, id)
		}
	}
	candidates = slices.DeleteFunc(candidates, func(id string) bool {
		return votesFor(reports[id], electorate) < peers.Majority(voters)
	})
	if len(candidates) == 0 {
		return "", unanimous
	}
	return slices.MinFunc(candidates, func(x, y string) int {
		a, b := reports[x], reports[y]
		return cmp.Or(
			health.FalseFirst(a.Process.Stopping, b.Process.Stopping),
			health.FalseFirst(a.CannotLeadReason() != "", b.CannotLeadReason() != ""),
			health.FalseFirst(a.Candidacy.Deposed, b.Candidacy.Deposed),
			health.CompareFitness(a.Fitness, b.Fitness),
			compareLogs(b, a),
			cmp.Compare(x, y),
		)
	}), unanimous
}

// votesFor returns the number of voters whose log allows them to vote for the candidate.
func votesFor(candidate peers.Report, electorate []peers.Report) (votes int) {
	for _, voter := range electorate {
		if compareLogs(candidate, voter) >= 0 {
			votes++
		}
	}
	return votes
}

// compareLogs returns a positive number if the log of a is more up to date than that of b.
func compareLogs(a, b peers.Report) int {
	return cmp.Or(cmp.Compare(a.Candidacy.LastTerm, b.Candidacy.LastTerm), cmp.Compare(a.LastIndex, b.LastIndex))
}

// isSplitVote reports whether node self and another voter both campaign in the given term.
func isSplitVote(self string, term uint64, reports map[string]peers.Report) bool {
	campaigns := func(r peers.Report) bool { return r.Term == term && r.Candidacy.Campaigning }
	for id, r := range reports {
		if id != self && campaigns(r) {
			return campaigns(reports[self])
		}
	}
	return false
}
