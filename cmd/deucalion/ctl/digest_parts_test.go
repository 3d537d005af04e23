// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/client"
)

func TestDigestComparesOnePartAtATime(t *testing.T) {
	part := func(mint, maxt int64, result, secondHash string) protocol.DigestReport {
		x := entry.TimeRange{Mint: mint, Maxt: maxt}
		node := func(id, hash string) protocol.DigestNode {
			hashed := fsm.DigestRange{TimeRange: x, Series: 2, Samples: 10, Hash: hash}
			return protocol.DigestNode{ID: id, Differs: hash != "x", Result: &fsm.DigestResult{Ranges: []fsm.DigestRange{hashed}}}
		}
		r := protocol.DigestReport{Ranges: []entry.TimeRange{x}, Partial: mint > 0, Result: result}
		r.Nodes = []protocol.DigestNode{node("n1", "x"), node("n2", secondHash), node("n3", "x")}
		if result == consistency.Mismatch {
			r.Differing = []string{"n2"}
		}
		return r
	}
	byEnd := map[string]protocol.DigestReport{
		"":      part(2000, 3000, consistency.Equal, "x"),
		"1.999": part(1000, 1999, consistency.Mismatch, "y"),
		"0.999": part(0, 999, consistency.Equal, "x"),
	}
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		report, ok := byEnd[r.FormValue("end")]
		if !ok || r.FormValue("partial") != "true" {
			http.Error(w, "no quorum", http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(map[string]any{"data": report})
	}))
	defer node.Close()
	to, err := url.Parse(node.URL)
	require.NoError(t, err)

	var stderr strings.Builder
	total, err := compareInParts(t.Context(), client.Endpoint{URL: to}, "", "", &stderr)
	require.NoError(t, err)
	require.Equal(t, consistency.Mismatch, total.Result)
	require.Equal(t, []string{"n2"}, total.Differing)
	require.Regexp(t, `^from \S+ on: equal\nfrom \S+ to \S+: mismatch\nup to \S+: equal\n$`, stderr.String())
	rows := newDigestJSON(total).Nodes
	require.EqualValues(t, 30, *rows[0].Samples)
	require.Equal(t, rows[0].Hash, rows[2].Hash)
	require.NotEqual(t, rows[0].Hash, rows[1].Hash)
	require.True(t, rows[1].Differs)

	delete(byEnd, "0.999")
	_, err = compareInParts(t.Context(), client.Endpoint{URL: to}, "", "", &stderr)
	require.ErrorContains(t, err, "repeat the command with --end=0.999")
}
