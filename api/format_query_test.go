// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFormatQuery(t *testing.T) {
	i := newInstance(t, nil)
	require.JSONEq(t, `{"status":"success","data":"sum by (a) (up)"}`, i.get("/api/v1/format_query?query=sum(up)by(a)").text)
	requireResponse(t, i.get("/api/v1/format_query?query=sum("), 400, "json", `"errorType":"bad_data","error":"invalid parameter \"query\": 1:5: parse error`)
	deep := url.Values{"query": {strings.Repeat("up or ", 3000) + "up"}}
	requireResponse(t, i.form(http.MethodPost, "/api/v1/format_query", deep.Encode()), 400, "json", "the limit of 16 MiB")
}

// Prometheus's handlers allocate gigabytes, because they copy the output at each level.
func TestDeepExpressionsAreCheapToPrint(t *testing.T) {
	i := newInstance(t, nil)
	query := url.Values{"query": {strings.Repeat(`up{job="a"} or `, 1500) + "up"}}
	for _, path := range []string{"/api/v1/format_query", "/api/v1/parse_query"} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r := i.form(http.MethodPost, path, query.Encode())
		runtime.ReadMemStats(&after)
		require.Equal(t, 200, r.code)
		require.Equal(t, 1500, strings.Count(r.text, "job"))
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(150<<20), path)
	}
}
