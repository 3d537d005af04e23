// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

func TestJudge(t *testing.T) {
	const right, wrong, unknown = "right", "wrong", "unknown"
	for _, c := range []struct {
		hashes string // One for each member, or "-". The first member has caught up.
		leader string
		want   string
	}{
		{"aaa", "1", right},
		{"aa-", "1", right},
		{"baa", "1", wrong},
		{"baa", "0", wrong},
		{"baaa-", "1", wrong},
		{"a--", "1", unknown},
		{"-aa", "1", unknown},
		{"ba", "1", unknown},
		{"ba-", "1", unknown},
		{"abc", "1", unknown},
		{"baa--", "1", unknown},
		{"bba", "1", unknown},   // It may have copied the leader's loss.
		{"bbaaa", "1", unknown}, // The leader would send the same data again.
	} {
		r := &protocol.DigestReport{Ranges: []entry.TimeRange{{}}}
		for i, hash := range c.hashes {
			d := protocol.DigestNode{ID: fmt.Sprint(i)}
			if hash != '-' {
				d.Result = &fsm.DigestResult{StateHash: "tables", Ranges: []fsm.DigestRange{{Hash: string(hash)}}}
			}
			r.Nodes = append(r.Nodes, d)
		}
		compare(r)
		differs, err := judge(r, "0", c.leader)
		got := right
		switch {
		case err != nil:
			got = unknown
		case differs:
			got = wrong
		}
		require.Equal(t, c.want, got, "%+v", c)
	}
}
