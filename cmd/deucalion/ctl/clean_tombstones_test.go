// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func TestCleanTombstonesAsks(t *testing.T) {
	hidden := &expiry.Hidden{Until: 1, Rules: []expiry.HiddenByRule{{Match: `{job="debug"}`, Samples: 1234}}}
	uncounted := &expiry.Hidden{Until: 2, Incomplete: "still counting"}
	for name, c := range map[string]struct {
		windows             []*expiry.Hidden // The status of each request. The last one repeats.
		yes, cleans         bool
		answers, warning    string
		wantOutput, wantErr string
	}{
		"nothing hidden":      {windows: []*expiry.Hidden{nil}, cleans: true, wantOutput: "(?s)Cleaned.*query_log_file"},
		"no answer":           {windows: []*expiry.Hidden{hidden}, wantOutput: `1234 .*job="debug"`, wantErr: "not confirmed"},
		"not counted yet":     {windows: []*expiry.Hidden{uncounted}, answers: "no\n", wantOutput: "still counting", wantErr: "not confirmed"},
		"confirmed":           {windows: []*expiry.Hidden{hidden}, answers: "yes\n", cleans: true, wantOutput: "Cleaned"},
		"--yes":               {windows: []*expiry.Hidden{hidden}, yes: true, cleans: true, wantOutput: "1234"},
		"changed in the wait": {windows: []*expiry.Hidden{hidden, uncounted}, answers: "yes\n", wantErr: "not confirmed"},
		"no status":           {wantErr: "cannot check"},
		"copies are left":     {windows: []*expiry.Hidden{nil}, warning: "node n3 is down", cleans: true, wantErr: "node n3 is down"},
	} {
		t.Run(name, func(t *testing.T) {
			var cleaned atomic.Bool
			var requests atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.URL.Path == "/api/v1/admin/tsdb/clean_tombstones":
					cleaned.Store(true)
					if c.warning != "" {
						w.Header().Set("X-Deucalion-Warning", c.warning)
					}
					w.WriteHeader(http.StatusNoContent)
				case len(c.windows) == 0:
					w.WriteHeader(http.StatusForbidden)
				default:
					window := c.windows[min(int(requests.Add(1)), len(c.windows))-1]
					w.Header().Set("Content-Type", "application/json")
					assert.NoError(t, json.NewEncoder(w).Encode(map[string]any{"status": "success", "data": api.RetentionStatus{Hidden: window}}))
				}
			}))
			defer server.Close()
			node, err := url.Parse(server.URL)
			require.NoError(t, err)
			var out strings.Builder
			cleanup := tombstoneCleanup{node: client.Endpoint{URL: node}, yes: c.yes, stdin: bufio.NewReader(strings.NewReader(c.answers)), stdout: &out, stderr: &out}
			err = cleanup.run(t.Context())
			if c.wantErr == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, c.wantErr)
			}
			require.Regexp(t, c.wantOutput, out.String())
			require.Equal(t, c.cleans, cleaned.Load())
		})
	}
}
