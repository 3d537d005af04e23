// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"fmt"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/storepb"
)

func TestLabelCallsCoverWhatAGraphDraws(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Search.Enable = true })
	start := time.Now().Truncate(time.Second)
	i.store(t,
		floats(start.Add(-5*time.Minute), 1, "__name__", "m", "instance", "ended", "gone", "1"),
		floats(start.Add(-5*time.Minute+time.Millisecond), 1, "__name__", "m", "instance", "drawn"))
	span := fmt.Sprintf("start=%d&end=%d", start.Unix(), start.Unix()+60)
	for _, path := range []string{"query_range?query=m&step=15&", "label/instance/values?", "search/label_values?label=instance&"} {
		a := i.get("/api/v1/" + path + span)
		require.Contains(t, a.text, "drawn", path)
		require.NotContains(t, a.text, "ended", path)
	}
	require.JSONEq(t, `{"status":"success","data":["__name__","instance"]}`, i.form(http.MethodPost, "/api/v1/labels", span).text)
	require.NotContains(t, i.get("/api/v1/series?match[]=m&"+span).text, "drawn", "as in Prometheus")
	require.Contains(t, i.get("/api/v1/label/instance/values").text, "ended")
	require.Equal(t, http.StatusBadRequest, i.get("/api/v1/labels?start=soon").code)
	reversed := fmt.Sprintf("start=%d&end=%d", start.Unix(), start.Unix()-1)
	require.Equal(t, http.StatusBadRequest, i.get("/api/v1/search/label_names?"+reversed).code)

	conn, _ := i.dial(t, false)
	for from, want := range map[int64][]string{start.UnixMilli(): {"drawn"}, math.MinInt64: {"drawn", "ended"}} {
		request := &storepb.LabelValuesRequest{Label: "instance", Start: from, End: math.MaxInt64}
		values, err := storepb.NewStoreClient(conn).LabelValues(callContext(t), request)
		require.NoError(t, err)
		require.Equal(t, want, values.GetValues())
	}
}
