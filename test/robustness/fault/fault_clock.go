// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/test/framework"
)

// jumps returns the offsets by which a node's clock may jump.
func jumps() []time.Duration {
	return []time.Duration{
		-2 * time.Hour, -20 * time.Minute, -time.Minute, -2 * time.Second,
		2 * time.Second, time.Minute, 20 * time.Minute, 2 * time.Hour,
	}
}

// clockFaults returns the faults that make a clock jump and then restore it.
func clockFaults() []Fault {
	return []Fault{{
		Name: "clock jump of up to 2 h", Weight: 3, Possible: func(s *System) bool { return s.Nodes[0].clock != "" }, Do: onOneNode(jump),
	}}
}

func jump(ctx context.Context, n *Nemesis, node *Node) error {
	all := jumps()
	by := all[n.rng.IntN(len(all))]
	if err := framework.SetClock(node.clock, by); err != nil {
		return err
	}
	n.holdOutage(ctx)
	return framework.SetClock(node.clock, 0)
}
