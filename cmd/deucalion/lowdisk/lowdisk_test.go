// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package lowdisk

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/history/client"
)

// serverTime is far from the time at which the test runs.
var serverTime = time.Date(2020, 6, 1, 12, 0, 0, 0, time.UTC)

func hoursAgo(hours float64) int64 {
	return serverTime.Add(-time.Duration(hours * float64(time.Hour))).UnixMilli()
}

// node returns a voter that keeps samples for 15 days. Later fields replace earlier ones.
func nodeJSON(fields ...string) string {
	fields = append([]string{`"id":"n","voter":true`, keeps(15 * 24)}, fields...)
	return "{" + strings.Join(fields, ",") + "}"
}

func keeps(hours int) string {
	return fmt.Sprintf(`"settings":{"retention_time_ns":%d}`, time.Duration(hours)*time.Hour)
}

func asks(mib, hours float64, more string) string {
	return fmt.Sprintf(`"disk":"low","space_request":{"max_bytes":%d,"cutoff":%d%s}`, int64(mib*(1<<20)), hoursAgo(hours), more)
}

func fetchFrom(t *testing.T, body string) (Advice, error) {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Date", serverTime.Format(http.TimeFormat))
		fmt.Fprint(w, body)
	}))
	defer s.Close()
	base, err := url.Parse(s.URL)
	require.NoError(t, err)
	return Fetch(t.Context(), client.Endpoint{URL: base})
}

func TestAdvice(t *testing.T) {
	ends := fmt.Sprintf(`,"block_ends":[%d,%d,%d]`, hoursAgo(200), hoursAgo(72), hoursAgo(48))
	for name, tc := range map[string]struct {
		nodes               []string
		time, size, warning string
	}{
		"no shortage":        {nodes: []string{nodeJSON()}},
		"rounds down":        {nodes: []string{nodeJSON(asks(12.9, 99.9, "")), nodeJSON()}, time: "4d3h", size: "12MB"},
		"about to be low":    {nodes: []string{nodeJSON(asks(12, 96, ""), `"disk":""`)}, time: "4d", size: "12MB"},
		"greatest need":      {nodes: []string{nodeJSON(asks(20, 48, "")), nodeJSON(asks(10, 96, ""))}, time: "2d", size: "10MB"},
		"at a block's end":   {nodes: []string{nodeJSON(asks(10, 72, ends))}, time: "3d", size: "10MB"},
		"in a larger block":  {nodes: []string{nodeJSON(asks(10, 96, ends))}, time: "3d", size: "10MB"},
		"beyond listed ends": {nodes: []string{nodeJSON(asks(10, 24, ends))}, time: "1d", size: "10MB"},
		"no size of 0":       {nodes: []string{nodeJSON(asks(0.5, 24, ""))}, time: "1d"},
		"no time of 0":       {nodes: []string{nodeJSON(asks(10, 0.5, ""))}, warning: "1h frees too little"},
		"future samples":     {nodes: []string{nodeJSON(asks(10, -2, ""))}, warning: "1h frees too little"},
		"already shortened":  {nodes: []string{nodeJSON(asks(10, 96, ""), keeps(48))}, warning: "already short enough"},
		"shortened on one":   {nodes: []string{nodeJSON(asks(10, 96, ""), keeps(48)), nodeJSON()}, time: "4d", size: "10MB"},
		"no time limit":      {nodes: []string{nodeJSON(asks(10, 96, ""), keeps(0))}, time: "4d", size: "10MB"},
		"other files":        {nodes: []string{nodeJSON(`"disk":"low"`)}, warning: "too small to help"},
		"frees by itself":    {nodes: []string{nodeJSON(`"disk":"low","reclaiming":true`)}, warning: "by itself"},
		"non-voter":          {nodes: []string{nodeJSON(asks(10, 96, ""), `"voter":false`), nodeJSON()}, warning: "not a voter"},
		"unreachable":        {nodes: []string{nodeJSON(`"role":"unreachable"`), nodeJSON(asks(10, 96, ""))}, time: "4d", size: "10MB", warning: "unreachable"},
		"own threshold":      {nodes: []string{nodeJSON(asks(10, 96, `,"above_min_free":true`))}, time: "4d", size: "10MB", warning: "may stay low"},
		"user snapshot":      {nodes: []string{nodeJSON(asks(10, 96, "")), nodeJSON(asks(10, 96, `,"linked_by":"user snapshots"`))}, warning: "has user snapshots"},
		"most samples":       {nodes: []string{nodeJSON(asks(10, 96, ""), `"blocks_bytes":21000000`)}, time: "4d", size: "10MB", warning: "more than half"},
		"policy": {
			nodes: []string{nodeJSON(asks(10, 96, ""), `"settings":{"retention_policy":"abc"}`)},
			time:  "4d", size: "10MB", warning: "rules that exceed 4d",
		},
	} {
		a, err := fetchFrom(t, `{"data":{"nodes":[`+strings.Join(tc.nodes, ",")+`]}}`)
		require.NoError(t, err, name)
		require.Equal(t, []string{tc.time, tc.size}, []string{a.Time, a.Size}, name)
		if tc.warning == "" {
			require.Empty(t, a.Warnings, name)
			continue
		}
		require.Len(t, a.Warnings, 1, name)
		require.Contains(t, a.Warnings[0], tc.warning, name)
	}
}

func TestResponseOfAnotherProgram(t *testing.T) {
	for _, body := range []string{"<html>", "{}"} {
		_, err := fetchFrom(t, body)
		require.ErrorContains(t, err, "did not respond like a Deucalion node")
	}
}
