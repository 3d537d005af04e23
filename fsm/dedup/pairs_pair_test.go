// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package dedup

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/value"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

// series models how the state machine stores one series. It accepts out-of-order samples only if
// allowOOO is set.
type series struct {
	Pair
	stored   []sent // In time order.
	allowOOO bool
	rejected int
}

// sent is a sample with its sender.
type sent struct {
	storage.Sample
	by   Replica
	down bool
}

func (s *series) last() int64 {
	if len(s.stored) == 0 {
		return storage.NoTime
	}
	return s.stored[len(s.stored)-1].T
}

func (s *series) append(x sent) {
	last := s.last()
	v := s.Next(x.Sample, x.down, Sender{x.by, func(r Replica) bool { return x.by < r }}, last)
	if b := v.Bridge; b != nil {
		s.Stored(b.Sample, b.By, last)
		s.stored = append(s.stored, sent{Sample: b.Sample, by: b.By})
		last = s.last()
	}
	if v.Hole > 0 {
		before, after := storage.NoTime, int64(math.MaxInt64)
		for _, o := range s.stored {
			switch {
			case o.IsStale() && o.T != x.T:
			case o.T < x.T:
				before = o.T
			default:
				after = min(after, o.T)
			}
		}
		v.Twin = !FillsGap(x.T, v.Hole, before, after)
	}
	switch {
	case v.Twin:
	case x.T > last:
		s.Stored(x.Sample, x.by, last)
		s.stored = append(s.stored, x)
	case slices.ContainsFunc(s.stored, func(o sent) bool { return o.T == x.T }):
	case !s.allowOOO:
		s.rejected++
	default:
		i, _ := slices.BinarySearchFunc(s.stored, x.T, func(o sent, t int64) int { return int(o.T - t) })
		s.stored = slices.Insert(s.stored, i, x)
	}
}

// parse parses a list of samples. "a30" is a sample from replica a at second 30. The suffix "!"
// makes it a stale marker, and "-" means that the target is down.
func parse(text string) (out []sent) {
	for _, f := range strings.Fields(text) {
		x := sent{by: Replica(f[0]-'a') + 1, down: strings.HasSuffix(f, "-")}
		_, _ = fmt.Sscanf(strings.TrimRight(f[1:], "!-"), "%d", &x.T)
		x.T *= 1000
		x.V = float64(x.T)
		if strings.HasSuffix(f, "!") {
			x.V = math.Float64frombits(value.StaleNaN)
		}
		out = append(out, x)
	}
	return out
}

func (s *series) text() string {
	var out []string
	for _, x := range s.stored {
		end := ""
		if x.IsStale() {
			end = "!"
		}
		if x.down {
			end = "-"
		}
		out = append(out, fmt.Sprintf("%c%d%s", 'a'+rune(x.by)-1, x.T/1000, end))
	}
	return strings.Join(out, " ")
}

func TestPair(t *testing.T) {
	for _, c := range []struct{ name, sent, stored string }{
		{"both live", "a0 b6 a15 b21 a30 b36", "a0 a15 a30"},
		{"a dies", "a0 b6 a15 b21 a30 b36 b51 b66", "a0 a15 a30 b51 b66"},
		{"a dies, and b is later", "a0 b10 a15 b25 a30 b40 b55", "a0 a15 a30 b40 b55"},
		{"a returns", "a0 b6 a15 b21 a30 b36 b51 b66 b81 a90 b96 a105 b111 a120", "a0 a15 a30 b51 b66 b81 b96 a105 a120"},
		{"a loses the target", "a0 b6 a15 b21 a30! b36", "a0 a15 b36"},
		{"b loses the target, and a's samples arrive after b's", "b1 b16 a15 b31 a30 b46! a45 a60", "b1 b16 b31 a45 a60"},
		{"the target is gone", "a0 b6 a15 b21 a30! b36!", "a0 a15 b36!"},
		{"it comes back", "a0 b6 a15 b21 a30! b36! a45! b60 a75 b75", "a0 a15 b36! b60 b75"},
		{"a sends a backlog", "a0 b6 a15 b21 b36 b51 b66 a30 a45 a60", "a0 a15 b36 b51 b66"},
		{"b was restarted, and a has a backlog", "a0 b6 a15 b21 b36 b51 b111 b126 a30 a45 a60 a75 a90 a105", "a0 a15 b36 b51 a60 a75 a90 b111 b126"},
		{"a's backlog follows the first sample of b after a gap", "a0 b1 a15 b16 a30 b31! b76 a46 a61", "a0 a15 a30 a46 a61 b76"},
		{"the interval grows", "a0 b5 a10 b15 a20 b25 a80 b110 a140 b170 a200 b230 a260 b290 a320 b350 a380 b410", "a0 a10 a20 b25 a80 b110 a140 b170 a200 a260 a320 a380"},
		{"b sends a sample older than a's stale marker after that marker", "a0 a15 a30! b25 a60", "a0 a15 b25 a30! a60"},
		{"b restarts at another offset", "a0 b3 a15 b18 a30 b33 b35 a45 b50 a60", "a0 a15 a30 a45 a60"},
		{"a restarts at another offset", "a0 b6 a15 b21 a30 a33 b36 a48 b51 a63", "a0 a15 a30 a48 a63"},
		{"the interval shrinks", "a0 b20 a60 b80 a120 a135 b140 a150 b155 a165 b170 a180", "a0 a60 a120 a150 a165 a180"},
		{"rules", "a0 b0 a15 b15 a30 b30 b45 b60", "a0 a15 a30 b45 b60"},
		{"retries", "a0 b6 a15 a15 b21 b6 a30 b21 b36", "a0 a15 a30"},
		{"a does not reach the target", "a0 b6 a15- b21 a30- b36", "a0 b21 b36"},
		{"none reaches it", "a0 b6 a15- b21- a30- b36-", "a0 b21- b36-"},
		{"alone", "a0 a15 a30 a45! a60 a61 a62", "a0 a15 a30 a45! a60 a61 a62"},
	} {
		s := &series{allowOOO: true}
		for _, x := range parse(c.sent) {
			s.append(x)
		}
		require.Equal(t, c.stored, s.text(), "%s: %s", c.name, c.sent)
	}
}

// Without an out-of-order window, only the samples that would fill a gap are rejected.
func TestBacklogWithoutWindow(t *testing.T) {
	s := &series{}
	for _, x := range parse("a0 b6 a15 b21 b36 b51 b111 b126 a30 a45 a60 a75 a90 a105") {
		s.append(x)
	}
	require.Equal(t, "a0 a15 b36 b51 b111 b126", s.text())
	require.Equal(t, 3, s.rejected)
}
