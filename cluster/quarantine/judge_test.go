// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package quarantine

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

func TestJudge(t *testing.T) {
	start := time.Now()
	minute := func(n float64) time.Time { return start.Add(time.Duration(n * float64(time.Minute))) }
	const bad = 7
	at := func(n float64, node string, works ...protocol.InflightWork) Crash {
		return Crash{Node: node, InflightCrash: protocol.InflightCrash{Run: fmt.Sprint(node, n), Doing: works}, Witnessed: true, when: minute(n)}
	}
	guessed := func(e Crash) Crash { e.Guessed = true; return e }
	cleared := func(e Crash) Crash { e.Cleared = []uint64{bad}; return e }
	unseen := func(e Crash) Crash { e.Witnessed = false; return e }
	write := protocol.InflightWork{ID: bad, First: true, Kind: string(Write)}
	first, known, other := protocol.InflightWork{ID: bad, First: true}, protocol.InflightWork{ID: bad}, protocol.InflightWork{ID: 8, First: true}
	for name, c := range map[string]struct {
		crashes []Crash
		nodes   []string
		until   float64
	}{
		"no crash":                                     {},
		"crashes during other work":                    {crashes: []Crash{at(0, "a", other), at(1, "b", other)}},
		"one crash":                                    {[]Crash{at(0, "a", first)}, []string{"a"}, 0},
		"two nodes":                                    {[]Crash{at(1, "b", other, first), at(0, "a", first)}, []string{"a", "b"}, 11},
		"one node twice":                               {[]Crash{at(0, "a", first), at(1, "a", first)}, []string{"a", "a"}, 0},
		"one node twice, then another":                 {[]Crash{at(0, "a", first), at(1, "a", first), at(2, "b", first)}, []string{"a", "a", "b"}, 12},
		"work succeeded on a third node":               {[]Crash{cleared(at(0, "a", first)), at(1, "b", first)}, []string{"b"}, 0},
		"a power cut":                                  {[]Crash{unseen(at(0, "a", first)), unseen(at(0.01, "b", first))}, []string{"a", "b"}, 0},
		"the last node that was up":                    {[]Crash{at(0, "a", first), unseen(at(1, "b", first))}, []string{"a", "b"}, 11},
		"known work crashes the first node":            {[]Crash{at(0, "a", known), at(1, "b", first)}, []string{"a", "b"}, 11},
		"work succeeded between the crashes":           {[]Crash{at(0, "a", first), at(1, "b", known)}, []string{"b"}, 0},
		"too far apart":                                {[]Crash{at(0, "a", first), at(11, "b", first)}, []string{"b"}, 0},
		"the retry crashes a third node":               {[]Crash{at(0, "a", first), at(1, "b", first), at(12, "c", first)}, []string{"a", "b", "c"}, 32},
		"crash long after the quarantine":              {[]Crash{at(0, "a", first), at(1, "b", first), at(25, "c", first)}, []string{"c"}, 0},
		"the first node is still down":                 {[]Crash{guessed(at(0, "a", other)), guessed(at(1, "b", write))}, []string{"b", "a"}, 11},
		"the first node reported other work":           {[]Crash{at(0, "a", other), guessed(at(1, "b", write))}, []string{"b"}, 0},
		"the first node would have announced the work": {[]Crash{guessed(at(0, "a", other)), guessed(at(1, "b", first))}, []string{"b"}, 0},
		"known work and one node down":                 {[]Crash{guessed(at(0, "a")), at(1, "b", known)}, []string{"b"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			v := judge(c.crashes, bad)
			require.Equal(t, c.nodes, v.nodes)
			if c.until > 0 {
				require.Equal(t, minute(c.until), v.until)
			} else {
				require.Zero(t, v.until)
			}
			require.Empty(t, v.localUntil)
		})
	}
}

func TestQuarantineDoubles(t *testing.T) {
	for crashes, want := range map[int]time.Duration{
		1: 0, 2: crashWindow, 3: 2 * crashWindow, 9: maxQuarantine, 1000: maxQuarantine,
	} {
		require.Equal(t, want, quarantineDuration(crashes), "%d crashes", crashes)
	}
}
