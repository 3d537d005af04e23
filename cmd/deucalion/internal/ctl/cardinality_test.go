// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/cli"
)

func TestCardinalityCommandDetectsOlderNode(t *testing.T) {
	_, out, code := runWithResponse(t, http.StatusOK, `{"status": "success", "data": {"headStats": {"numSeries": 7}}}`, "cardinality")
	require.Equal(t, cli.ExitFailed, code)
	require.Contains(t, out, "ask an upgraded node")
}

func TestCardinalityCommandFailsOverPastOlderNode(t *testing.T) {
	node := func(data string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/api/v1/status/tsdb" && r.FormValue("consistency") != "local" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
			fmt.Fprintf(w, `{"status": "success", "data": %s}`, data)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	older, upgraded := node(`{}`), node(`{"totalSeries": 7, "seriesCountByFocusLabelValue": []}`)
	stdout, stderr, code := runCLI(t, "cardinality", "--consistency=local", "--url="+older+","+upgraded)
	require.Equal(t, cli.ExitOK, code, stderr)
	require.Contains(t, stdout, "7 active series")
}
