// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package failover

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/health"
	"github.com/deucaliondb/deucalion/cluster/peers"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// Of three voters, a and b respond and have given up on the leader.
func TestChoose(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(a, b *peers.Report)
		want   string
	}{
		"equal nodes":              {func(_, _ *peers.Report) {}, "a"},
		"b still hears a leader":   {func(_, b *peers.Report) { b.Hears = "c" }, ""},
		"b cannot vote":            {func(_, b *peers.Report) { b.Recovering = "wiped" }, ""},
		"longer log":               {func(_, b *peers.Report) { b.LastIndex++ }, "b"},
		"longer log of older term": {func(a, _ *peers.Report) { a.LastIndex, a.Candidacy.LastTerm = 99, 1 }, "b"},
		"a is unfit":               {func(a, _ *peers.Report) { a.Fitness.Unfit = []health.Reason{health.SlowFsync} }, "b"},
		"a was deposed":            {func(a, _ *peers.Report) { a.Candidacy.Deposed = true }, "b"},
		"only the deposed can win": {func(a, _ *peers.Report) { a.Candidacy.Deposed, a.LastIndex = true, 11 }, "a"},
		"a reaches no quorum":      {func(a, _ *peers.Report) { a.Fitness.CannotReach = []string{"b", "c"} }, "b"},
		"both abstain":             {func(a, b *peers.Report) { a.Candidacy.Abstains, b.Candidacy.Abstains = true, true }, ""},
	} {
		t.Run(name, func(t *testing.T) {
			a := peers.Report{LastIndex: 10, Process: protocol.Process{Run: "1"}, Candidacy: protocol.Candidacy{LastTerm: 2}}
			b := a
			tc.change(&a, &b)
			got, _ := chooseSuccessor(3, map[string]peers.Report{"a": a, "b": b})
			require.Equal(t, tc.want, got)
		})
	}
}
