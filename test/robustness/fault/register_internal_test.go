// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package fault

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// checkHistory returns the findings for the history of g.
func checkHistory(g *register) []string {
	return (&Registers{current: g}).Check()
}

func TestHistories(t *testing.T) {
	for name, tc := range map[string]struct {
		history   func(*register)
		violation bool
	}{
		"in order": {history: func(g *register) {
			g.recordWrite(0, 1, 0, 10)
			g.recordRead(1, 1, 20, 30)
			g.recordWrite(0, 2, 40, 50)
			g.recordRead(1, 2, 60, 70)
		}},
		"a read concurrent with a write sees either value": {history: func(g *register) {
			g.recordWrite(0, 1, 0, 100)
			g.recordRead(1, 0, 10, 20)
			g.recordRead(2, 1, 30, 40)
		}},
		"a non-monotonic read": {violation: true, history: func(g *register) {
			g.recordWrite(0, 1, 0, 100)
			g.recordRead(1, 1, 10, 20)
			g.recordRead(2, 0, 30, 40)
		}},
		"a stale read": {violation: true, history: func(g *register) {
			g.recordWrite(0, 1, 0, 10)
			g.recordWrite(0, 2, 20, 30)
			g.recordRead(1, 1, 40, 50)
		}},
		"an earlier value written later has no effect": {history: func(g *register) {
			g.recordWrite(0, 2, 0, 10)
			g.recordWrite(1, 1, 20, 30)
			g.recordRead(1, 2, 40, 50)
		}},
		"a write of unknown outcome is seen late": {history: func(g *register) {
			g.recordUnknownWrite(0, 1, 0)
			g.recordRead(1, 0, 10, 20)
			g.recordRead(1, 1, 30, 40)
		}},
		"a write of unknown outcome is never seen": {history: func(g *register) {
			g.recordUnknownWrite(0, 1, 0)
			g.recordRead(1, 0, 10, 20)
		}},
		"a write of unknown outcome is seen before it was sent": {violation: true, history: func(g *register) {
			g.recordRead(1, 1, 10, 20)
			g.recordUnknownWrite(0, 1, 30)
		}},
		"a value that was never written": {violation: true, history: func(g *register) {
			g.recordWrite(0, 1, 0, 10)
			g.recordRead(1, 7, 20, 30)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			g := &register{}
			tc.history(g)
			require.Equal(t, tc.violation, len(checkHistory(g)) > 0)
		})
	}
}
