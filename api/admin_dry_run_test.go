// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

const deletePath = "/api/v1/admin/tsdb/delete_series"

func (i *instance) dryRun(t *testing.T, params string) admin.DryRunResult {
	t.Helper()
	r := i.form(http.MethodPost, deletePath+"/preview", params)
	require.Equal(t, http.StatusOK, r.code, r.text)
	var body struct{ Data admin.DryRunResult }
	require.NoError(t, json.Unmarshal([]byte(r.text), &body))
	return body.Data
}

func TestDryRunCounts(t *testing.T) {
	i := newInstance(t, nil)
	last := i.write(t, "a", 1, 2, 3)
	i.write(t, "b", 1)
	body, err := (&prompb.WriteRequest{Timeseries: []prompb.TimeSeries{{
		Labels: []prompb.Label{{Name: "__name__", Value: "h"}},
		Histograms: []prompb.Histogram{
			prompb.FromIntHistogram(last*1000-1, tsdbutil.GenerateTestHistogram(1)),
			prompb.FromFloatHistogram(last*1000, tsdbutil.GenerateTestFloatHistogram(2)),
		},
	}}}).Marshal()
	require.NoError(t, err)
	require.Equal(t, http.StatusNoContent, i.do(http.MethodPost, "/api/v1/write", string(snappy.Encode(nil, body))).code)

	before, _ := i.FSM.Applied()
	for _, tc := range []struct {
		params          string
		series, samples int64
		everything      bool
		warning         string
	}{
		{`match[]=a`, 1, 3, false, ""},
		{`match[]=h`, 1, 2, false, ""},
		{`match[]=a&match[]={job="j"}&match[]=a`, 2, 4, false, ""},
		{`match[]={job="j",__name__!="b"}&match[]=h`, 2, 5, false, ""},
		{`match[]=h&match[]={job="j"}`, 3, 6, true, ""},
		{`match[]={__name__!=""}`, 3, 6, true, ""},
		{`match[]={dc!="x"}`, 3, 6, true, `external label "dc"`},
		{`match[]={jbo!="j"}`, 3, 6, true, "every series that lacks its labels"},
		{`match[]={job!="j"}`, 1, 2, false, "every series that lacks its labels"},
		{`match[]=a&match[]=typo`, 1, 3, false, `"typo"} matches no series`},
		{`match[]=a&end=1`, 0, 0, false, "matches no series"},
		{fmt.Sprintf("match[]=a&start=%d", last-1), 1, 2, false, ""},
		{fmt.Sprintf(`match[]={job="j"}&end=%d`, last-1), 1, 2, true, ""},
		{fmt.Sprintf("match[]=a&end=%d", last-1), 1, 2, false, ""},
	} {
		r := i.dryRun(t, tc.params)
		require.Equal(t, []any{tc.series, tc.samples, tc.everything}, []any{r.Series, r.Samples, r.MatchesEverything}, tc.params)
		require.Len(t, r.Examples, int(tc.series), tc.params)
		require.Equal(t, tc.warning == "", len(r.Warnings) == 0, tc.params)
		require.Contains(t, fmt.Sprint(r.Warnings), tc.warning)
	}
	after, _ := i.FSM.Applied()
	require.Equal(t, before, after, "a dry run must not write to the log")

	// Deleted samples neither count nor keep a selector from matching everything.
	for _, params := range []string{"match[]=b&match[]=h", fmt.Sprintf("match[]=a&end=%d", last-2)} {
		require.Equal(t, http.StatusNoContent, i.form(http.MethodPost, deletePath, params).code)
	}
	r := i.dryRun(t, `match[]={job="j"}`)
	require.Equal(t, []int64{1, 2, (last - 1) * 1000, last * 1000}, []int64{r.Series, r.Samples, r.MinTime, r.MaxTime})
	require.True(t, r.MatchesEverything)

	for n := range 25 {
		i.write(t, fmt.Sprint("many", n), 1)
	}
	r = i.dryRun(t, `match[]={job="j"}`)
	require.EqualValues(t, 26, r.Series)
	require.Len(t, r.Examples, 20)
}

func TestDryRunWarnsOfHiddenSamples(t *testing.T) {
	hidden := &expiry.Hidden{Rules: []expiry.HiddenByRule{{Samples: 1}}}
	i := newInstance(t, func(c *api.Config) { c.Retention.Hidden = func() *expiry.Hidden { return hidden } })
	require.Contains(t, fmt.Sprint(i.dryRun(t, "match[]=a").Warnings), "also destroys any matching samples")
	i = newInstance(t, func(c *api.Config) { c.Retention.Hidden = func() *expiry.Hidden { return &expiry.Hidden{} } })
	require.NotContains(t, fmt.Sprint(i.dryRun(t, "match[]=a").Warnings), "undo window")
}

func TestDryRunErrors(t *testing.T) {
	i := newInstance(t, nil)
	for _, params := range []string{"", "match[]={", `match[]={job=~".*"}`, "match[]=a&start=2&end=1", "match[]=a&end=1700000000000"} {
		r := i.form(http.MethodPost, deletePath+"/preview", params)
		require.Equal(t, http.StatusBadRequest, r.code, params)
		require.Equal(t, i.form(http.MethodPost, deletePath, params).text, r.text)
	}
	i.Set(state{ReadIndexErr: errors.New("no quorum")})
	r := i.form(http.MethodPost, deletePath+"/preview", "match[]=a&consistency=local")
	require.Equal(t, http.StatusServiceUnavailable, r.code)
	require.Contains(t, r.text, "needs a quorum")
	require.NotContains(t, r.text, "consistency=local", "a dry run ignores that parameter")
}

func TestGuessedDryRunParameterChangesNothing(t *testing.T) {
	i := newInstance(t, nil)
	i.write(t, "a", 1)
	before, _ := i.FSM.Applied()
	for _, guess := range []string{"dry_run=true", "dry-run=1", "dryRun=All", "dryrun", "preview=yes", "dry_run=false&dry_run=true"} {
		for _, r := range []response{
			i.do(http.MethodPost, deletePath+"?match[]=a&"+guess, ""),
			i.form(http.MethodDelete, deletePath, "match[]=a&"+guess),
			i.form(http.MethodPost, "/api/v1/admin/tsdb/clean_tombstones", guess),
			i.do(http.MethodPost, "/api/v2/admin/tsdb/delete_series?"+guess, `{"matchers": [{"name": "job", "value": "j"}]}`),
		} {
			require.Equal(t, http.StatusBadRequest, r.code, guess)
			require.Contains(t, r.text, deletePath+"/preview")
		}
	}
	after, _ := i.FSM.Applied()
	require.Equal(t, before, after)
	require.Equal(t, http.StatusNoContent, i.form(http.MethodPost, deletePath, "match[]=a&dry_run=false&other=1").code)
	require.Empty(t, i.series(t, "a"))
}
