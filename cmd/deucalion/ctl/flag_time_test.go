// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTimeFormats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Unix(1_800_000_000, 0)))
		const maxTime = "292277025-08-18T07:12:54.999999999Z"
		for _, tc := range []struct{ text, param, warning string }{
			{"", "", ""},
			{"0", "0", ""},
			{"now", "1800000000.000", ""},
			{"30d", "1797408000.000", ""},
			{"-1h", "1799996400.000", ""},
			{"now-1h30m", "1799994600.000", ""},
			{"2026-12-31", "1798675200.000", ""},
			{"2026-12-31 00:00:01", "1798675201.000", ""},
			{"2026-12-31T01:00:00.9999+01:00", "1798675200.999", ""},
			{"1798675200.5", "1798675200.5", ""},
			{"1.8e9", "1.8e9", ""},
			{maxTime, maxTime, ""},
			{"9223309901257974", "9223309901257974", ""},
			{"6m", "1799999640.000", "if you meant months, write 186d"},
			{"now-12m", "1799999280.000", "if you meant months, write 1y"},
			{"20261231", "1798675200.000", "the date 2026-12-31"},
			{"20261231.0", "20261231.0", "1970-08-23"},
			{"2026123118", "2026123118", "read as Unix seconds"},
			{"202612311800", "202612311800", "read as Unix seconds"},
			{"2026", "2026", "1970-01-01"},
			{"-5", "-5", "1969-12-31"},
		} {
			p := pastTime{allowSmall: true}
			require.NoError(t, p.Set(tc.text))
			require.Equal(t, tc.param, p.param, tc.text)
			require.Equal(t, tc.text == "", p.at.IsZero(), tc.text)
			require.Contains(t, p.warning, tc.warning, tc.text)
			require.Equal(t, tc.warning == "", p.warning == "", p.warning)
		}
		for _, text := range []string{"30", "NaN", "Inf", "1e999", "1798675200000", "2026-02-30", "now-", "6M"} {
			require.ErrorContains(t, new(pastTime).Set(text), pastTimeFormats, text)
		}
	})
}

func TestCommandsSendParsedTimes(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "received "+r.FormValue("start"), http.StatusBadRequest)
	}))
	defer node.Close()
	for _, args := range [][]string{{"delete-series", "--match=a"}, {"digest"}, {"cardinality"}} {
		_, stderr, _ := runCLI(t, append(args, "--url="+node.URL, "--start=20261231", "--end=6m")...)
		require.Contains(t, stderr, "received 1798675200.000", args)
		require.Contains(t, stderr, "--end=6m is read as 6m, because m means minutes", args)
	}
}

func TestQueryTakesMinutesWithoutWarning(t *testing.T) {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"status": "success", "data": {"resultType": "scalar", "result": [1, "1"]}}`)
	}))
	defer node.Close()
	for _, args := range [][]string{{"--start=5m", "--end=1m"}, {"--time=5m"}} {
		_, stderr, code := runCLI(t, append([]string{"query", "1", "--url=" + node.URL}, args...)...)
		require.Zero(t, code, stderr)
		require.Empty(t, stderr, args)
	}
}
