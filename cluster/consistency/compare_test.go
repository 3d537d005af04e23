// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package consistency

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// reportOf builds a report for nodes a, b, c and so on. Each node is given as one character per
// hash, first of the tables and then of each range, or as "gone", "busy" or "broken".
func reportOf(ranges []entry.TimeRange, nodes ...string) *protocol.DigestReport {
	r := &protocol.DigestReport{Ranges: ranges}
	for i, text := range nodes {
		d := protocol.DigestNode{ID: string(rune('a' + i))}
		switch text {
		case "gone":
			d.Missing = "node is unreachable"
		case "busy":
			d.Result = &fsm.DigestResult{Busy: true, Err: "busy"}
		case "broken":
			d.Result = &fsm.DigestResult{Err: "checksum mismatch"}
		default:
			d.Result = &fsm.DigestResult{StateHash: text[:1]}
			for k := range ranges {
				d.Result.Ranges = append(d.Result.Ranges, fsm.DigestRange{TimeRange: ranges[k], Hash: text[k+1 : k+2]})
			}
		}
		r.Nodes = append(r.Nodes, d)
	}
	compare(r)
	return r
}

func TestCompareDigests(t *testing.T) {
	two := []entry.TimeRange{{Mint: 0, Maxt: 9}, {Mint: 10, Maxt: 19}}
	for _, tc := range []struct{ nodes, want string }{
		{"sxy sxy sxy", "equal []"},
		{"sxy", "equal []"},
		{"sxy sxY sxy", "mismatch [b]"},
		{"Sxy sxy sxy", "mismatch [a]"},
		{"Sxy sxY sxy", "mismatch [a b]"}, // The nodes differ in different parts.
		{"sxy sxY", "mismatch [a b]"},     // No majority.
		{"sxy sxY sxz", "mismatch [a b c]"},
		{"sxy gone sxy", "incomplete []"},
		{"sxy busy sxy", "incomplete []"},
		{"sxy broken sxy", "error []"},
		{"sxy broken gone", "error []"},
		{"sxy broken gone sxY sxY", "mismatch [a]"},
		{"gone gone gone", "incomplete []"},
		{"sxy sxy sxY sxY sxy", "mismatch [c d]"},
	} {
		r := reportOf(two, strings.Fields(tc.nodes)...)
		require.Equal(t, tc.want, r.Result+" "+fmt.Sprint(append([]string{}, r.Differing...)), tc.nodes)
		for _, d := range r.Nodes {
			require.Equal(t, strings.Contains(tc.want, d.ID+" ") || strings.Contains(tc.want, d.ID+"]"), d.Differs, tc.nodes)
			require.NotEmpty(t, hashesOf(d))
		}
	}
	r := reportOf(two[:1], "sx", "sx")
	r.Nodes[1].Result.Ranges[0].Samples = 1
	compare(r)
	require.Equal(t, Mismatch, r.Result, "the sample count must be compared too")
}

// Hashes that were computed at different indexes are not compared.
func TestCompareDigestsOfOneIndex(t *testing.T) {
	for _, tc := range []struct {
		indexes []uint64
		nodes   string
		index   uint64
		want    string
		missing string
	}{
		{[]uint64{7, 9, 7}, "s S s", 7, "incomplete []", "b"},
		{[]uint64{7, 7, 7}, "s s S", 7, "mismatch [c]", ""},
		{[]uint64{9, 9, 7}, "S S s", 7, "incomplete []", "ab"},
		{[]uint64{9, 9, 9}, "s s s", 9, "equal []", ""}, // All nodes skipped the first entry.
		{[]uint64{9, 7, 9}, "s busy s", 9, "incomplete []", ""},
		{[]uint64{7, 9, 7}, "s broken s", 7, "error []", ""},
	} {
		r := reportOf(nil, strings.Fields(tc.nodes)...)
		r.Index = 9
		for i := range r.Nodes {
			r.Nodes[i].Result.Index = tc.indexes[i]
		}
		compare(r)
		require.Equal(t, tc.want, r.Result+" "+fmt.Sprint(append([]string{}, r.Differing...)), "%+v", tc)
		require.Equal(t, tc.index, r.Index, "%+v", tc)
		var missing string
		for _, d := range r.Nodes {
			if d.Result == nil {
				missing += d.ID
				require.Equal(t, errSkipped.Error(), d.Missing)
			}
		}
		require.Equal(t, tc.missing, missing, "%+v", tc)
	}
}

// A finding remains until its range is compared again and found equal.
func TestFindings(t *testing.T) {
	day, hour, later := entry.TimeRange{Mint: 0, Maxt: 99}, entry.TimeRange{Mint: 10, Maxt: 19}, entry.TimeRange{Mint: 100, Maxt: 199}
	var f findings
	add := func(ranges []entry.TimeRange, nodes ...string) bool {
		f.add(reportOf(ranges, nodes...))
		return f.any()
	}
	require.False(t, add([]entry.TimeRange{hour}, "sx", "sx"))
	require.True(t, add([]entry.TimeRange{hour}, "sx", "sy"))
	require.True(t, add([]entry.TimeRange{later}, "sx", "sx"), "another range must not clear the finding")
	require.True(t, add([]entry.TimeRange{day}, "sx", "gone"), "an incomplete comparison must not clear the finding")
	require.False(t, add([]entry.TimeRange{day}, "sx", "sx"))
	require.True(t, add([]entry.TimeRange{day}, "sx", "broken"), "unreadable data is a finding")
	require.False(t, add([]entry.TimeRange{day}, "sx", "sx"))
	require.True(t, add(nil, "s", "S"))
	require.False(t, add(nil, "s", "s"))
	require.True(t, add([]entry.TimeRange{day}, "sx", "sy"))
	f.expire(99)
	require.True(t, f.any())
	f.expire(100)
	require.False(t, f.any(), "retention has deleted the range")
	for i := range int64(3 * maxFindings) {
		add([]entry.TimeRange{{Mint: 2 * i, Maxt: 2 * i}}, "sx", "sy")
	}
	require.Len(t, f.Ranges, maxFindings)
	for i := range int64(3 * maxFindings) {
		require.NotEmpty(t, f.Ranges.within(2*i, 2*i), "the limit must not drop a finding")
	}
	require.True(t, add([]entry.TimeRange{day}, "sx", "sx"))
	require.False(t, add([]entry.TimeRange{{Mint: 100, Maxt: 999}}, "sx", "sx"), "a finding can be cleared in parts")
}
