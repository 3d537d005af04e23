// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"fmt"
	"time"
)

// Effects counts what partitions have caused. Without these effects, the checks of a run would pass
// even if the nodes mishandled partitions.
type Effects struct {
	// Elections counts the partitions during which a node reported that it leads a new term.
	Elections int `json:"elections"`
	// Islands counts the nodes that reported island mode at the end of a partition.
	Islands int `json:"islands"`
	// DeposedReads counts the linearizable reads that were sent to a former leader after its
	// successor had acknowledged a write, and to which it responded while still partitioned.
	DeposedReads int `json:"deposed_leader_reads"`
}

// String formats the effects for the test log and the report.
func (e Effects) String() string {
	return fmt.Sprintf("%d elections, %d islands, %d linearizable reads from a deposed leader", e.Elections, e.Islands, e.DeposedReads)
}

func (e *Effects) add(other Effects) {
	e.Elections += other.Elections
	e.Islands += other.Islands
	e.DeposedReads += other.DeposedReads
}

// missing returns a finding for each effect that never occurred.
func (e Effects) missing() (findings []string) {
	if e.Elections == 0 {
		findings = append(findings, "coverage: no partition caused an election")
	}
	if e.Islands == 0 {
		findings = append(findings, "coverage: no partition caused island mode")
	}
	if e.DeposedReads == 0 {
		findings = append(findings, "coverage: no linearizable read reached a deposed, partitioned leader")
	}
	return findings
}

// observation is the state that some nodes report in their metrics.
type observation struct {
	leader  *Node   // the node that leads the highest term, or nil
	term    float64 // that term
	islands int
}

// since returns the effects between an earlier observation and o.
func (o observation) since(before observation) Effects {
	e := Effects{Islands: max(0, o.islands-before.islands)}
	if o.term > before.term {
		e.Elections = 1
	}
	return e
}

func observe(ctx context.Context, nodes ...*Node) (observation, error) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	var o observation
	for _, n := range nodes {
		cl := n.Client()
		m, err := cl.Metrics(ctx)
		cl.Close()
		if err != nil {
			return o, fmt.Errorf("metrics of %s: %w", n.Name, err)
		}
		term := m.Sum("deucalion_raft_term")
		if m.Sum("deucalion_raft_is_leader") == 1 && term > o.term {
			o.leader, o.term = n, term
		}
		o.islands += int(m.Sum("deucalion_island"))
	}
	return o, nil
}

// observeInterval is the time between two polls of the nodes' metrics, which are costly to render.
const observeInterval = 250 * time.Millisecond

// holdPartition keeps a partition in effect for a random time, and records its effects on the nodes
// that the test can reach.
func (n *Nemesis) holdPartition(ctx context.Context, reachable []*Node) error {
	before, err := observe(ctx, reachable...)
	if err != nil {
		return err
	}
	n.holdOutage(ctx)
	after, err := observe(ctx, reachable...)
	if err != nil {
		return err
	}
	n.effects.add(after.since(before))
	return nil
}
