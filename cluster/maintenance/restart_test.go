// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

func TestCheck(t *testing.T) {
	var (
		healthy   = RestartMember{Voter: true, State: &protocol.RestartState{}}
		down      = RestartMember{Voter: true, Role: "unreachable"}
		unready   = RestartMember{Voter: true, State: &protocol.RestartState{NotReady: "catching up"}}
		lowDisk   = RestartMember{Voter: true, Disk: "critical", State: &protocol.RestartState{NotReady: "disk full"}}
		announced = RestartMember{Voter: true, State: &protocol.RestartState{Announced: true}}
		nonvoter  = RestartMember{State: &protocol.RestartState{}}
	)
	// The first member asks.
	for name, c := range map[string]struct {
		members []RestartMember
		refusal string
	}{
		"healthy":                 {[]RestartMember{healthy, healthy, healthy}, ""},
		"one node":                {[]RestartMember{healthy}, "only one voter"},
		"two voters":              {[]RestartMember{healthy, healthy, nonvoter}, "only two voters"},
		"one of three down":       {[]RestartMember{healthy, healthy, down}, "would cost the quorum, because node n3 is unreachable"},
		"one of five down":        {[]RestartMember{healthy, healthy, healthy, healthy, down}, ""},
		"two of five down":        {[]RestartMember{healthy, healthy, healthy, down, down}, "n4 is unreachable, and node n5"},
		"non-voter is no spare":   {[]RestartMember{healthy, healthy, down, nonvoter}, "would cost the quorum"},
		"non-voter asks":          {[]RestartMember{nonvoter, healthy, healthy, down}, ""},
		"unready node asks":       {[]RestartMember{unready, healthy, healthy}, ""},
		"unready node is needed":  {[]RestartMember{unready, healthy, down}, "would cost the quorum"},
		"other is unready":        {[]RestartMember{healthy, healthy, unready}, "n3 is not ready: catching up"},
		"other cannot vote":       {[]RestartMember{healthy, healthy, {Voter: true, Recovering: "wiped", Disk: "low"}}, "cannot vote yet"},
		"other has failed":        {[]RestartMember{healthy, healthy, {Voter: true, Err: "I/O error", Disk: "low"}}, "has failed"},
		"other is stopping":       {[]RestartMember{healthy, healthy, {Voter: true, State: &protocol.RestartState{Stopping: true}}}, "shutting down"},
		"other has announced":     {[]RestartMember{healthy, healthy, healthy, healthy, announced}, "node n5 is restarting"},
		"other repairs":           {[]RestartMember{healthy, healthy, {Voter: true, Repairing: true, State: &protocol.RestartState{}}}, "node n3 is restarting"},
		"other is back":           {[]RestartMember{healthy, healthy, {Voter: true, Restarting: true, State: &protocol.RestartState{}}}, ""},
		"one low disk":            {[]RestartMember{healthy, healthy, lowDisk}, ""},
		"all disks low":           {[]RestartMember{lowDisk, lowDisk, lowDisk}, ""},
		"unready for low disks":   {[]RestartMember{lowDisk, lowDisk, unready}, ""},
		"low disk and one down":   {[]RestartMember{lowDisk, lowDisk, down}, "n3 is unreachable"},
		"low disk while starting": {[]RestartMember{healthy, healthy, {Voter: true, Disk: "low", State: &protocol.RestartState{Starting: true}}}, "n3 is starting"},
		"other has no state":      {[]RestartMember{healthy, healthy, {Voter: true}}, "has not reported its state"},
	} {
		for i := range c.members {
			c.members[i].ID = fmt.Sprint("n", i+1)
		}
		err := CheckRestart("n1", c.members)
		if c.refusal == "" {
			require.NoError(t, err, name)
		} else {
			require.ErrorContains(t, err, c.refusal, name)
		}
	}
}

// polledNode polls the gates of all nodes, each after its own delay.
type polledNode struct {
	id     int
	gates  []*RestartGate
	delays []time.Duration
}

func (n polledNode) ID() string     { return fmt.Sprint(n.id) }
func (polledNode) NotReady() string { return "" }
func (polledNode) Stopping() bool   { return false }

func (n polledNode) Poll(context.Context) (members []RestartMember) {
	for i, g := range n.gates {
		time.Sleep(n.delays[i])
		members = append(members, RestartMember{ID: fmt.Sprint(i), Voter: true, State: new(g.State())})
	}
	return members
}

func threeGates(delay func() time.Duration, begin func()) []*RestartGate {
	gates := make([]*RestartGate, 3)
	for i := range gates {
		node := polledNode{i, gates, []time.Duration{delay(), delay(), delay()}}
		gates[i] = NewRestartGate(node, RestartProcess{Begin: begin}, slog.New(slog.DiscardHandler))
		gates[i].Started()
	}
	return gates
}

func TestSimultaneousRequestsRestartOneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		delay := func() time.Duration { return time.Duration(random.IntN(4)) * time.Millisecond }
		for range 500 {
			var begun atomic.Int32
			gates := threeGates(delay, func() { begun.Add(1) })
			var wg sync.WaitGroup
			for _, g := range gates {
				wait := delay()
				wg.Go(func() {
					time.Sleep(wait)
					_ = g.Request(t.Context(), g.State().Run)
				})
			}
			wg.Wait()
			require.LessOrEqual(t, begun.Load(), int32(1))
			// A refused request must leave nothing behind that blocks a retry.
			_ = gates[0].Request(t.Context(), gates[0].State().Run)
			require.EqualValues(t, 1, begun.Load())
		}
	})
}

func TestRetriedRequestRestartsOnce(t *testing.T) {
	begun := 0
	g := threeGates(func() time.Duration { return 0 }, func() { begun++ })[0]
	require.NoError(t, g.Request(t.Context(), "an earlier run"))
	require.Zero(t, begun)
	for range 2 {
		require.NoError(t, g.Request(t.Context(), g.State().Run))
		require.Equal(t, 1, begun)
	}
}
