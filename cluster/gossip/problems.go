// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package gossip

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// JoinProblemTTL is how long a problem is reported after it last occurred. It must exceed
// joinInterval.
const JoinProblemTTL = 30 * time.Second

// JoinProblems collects recent problems that may prevent a node from joining a cluster, as messages
// for the operator. Safe for concurrent use.
type JoinProblems struct {
	mu    sync.Mutex // Protects known.
	known map[string]joinProblem
}

type joinProblem struct {
	text string
	last time.Time
}

// Record records a problem, replacing any earlier one with the same key. An empty text clears it.
func (p *JoinProblems) Record(key, text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if text == "" {
		delete(p.known, key)
		return
	}
	if p.known == nil || len(p.known) > 64 { // Bound the map. Problems that persist are recorded again.
		p.known = map[string]joinProblem{}
	}
	p.known[key] = joinProblem{text, time.Now()}
}

// List returns the messages of the problems that have not expired.
func (p *JoinProblems) List() (texts []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(p.known)) {
		if x := p.known[key]; time.Since(x.last) < JoinProblemTTL {
			texts = append(texts, x.text)
		}
	}
	return texts
}

// WaitingFor explains why a node has no cluster yet, including which members disagree about the
// number of nodes to bootstrap with.
func WaitingFor(members []Member, own Meta) string {
	expect := own.Expect
	byExpect := map[int][]string{} // Node IDs by value of --cluster.bootstrap-expect.
	for _, m := range members {
		if m.HasState || m.ClusterID != "" {
			why := fmt.Sprintf("waiting for the leader to add this node to the cluster that %s belongs to", m.ID)
			if m.Level > own.Level {
				why += fmt.Sprintf("; that node runs version %s, and this node's version %s may be too old", m.Version, own.Version)
			}
			return why
		}
		byExpect[m.Expect] = append(byExpect[m.Expect], m.ID)
	}
	agree := strings.Join(byExpect[expect], ", ")
	switch {
	case expect == 1:
		return "waiting to be added to an existing cluster, but no peer belongs to one; " +
			"to form a new cluster of several nodes, start all of its nodes with --cluster.bootstrap-expect=NUMBER-OF-NODES; " +
			"to run this node alone, give it no peer but itself"
	case len(byExpect[expect]) >= expect:
		return fmt.Sprintf("node %s is forming a cluster of %d nodes (%s)", byExpect[expect][0], expect, agree)
	case len(byExpect) > 1:
		var differ []string
		for _, e := range slices.Sorted(maps.Keys(byExpect)) {
			differ = append(differ, fmt.Sprintf("%d on %s", e, strings.Join(byExpect[e], ", ")))
		}
		return fmt.Sprintf("cannot form a cluster, because --cluster.bootstrap-expect is %s; set the same number on all nodes",
			strings.Join(differ, " and "))
	}
	return fmt.Sprintf("waiting for the nodes of a new cluster: %d of %d found (%s)", len(byExpect[expect]), expect, agree)
}
