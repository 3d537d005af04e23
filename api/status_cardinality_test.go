// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/storage/querier"
)

const tsdbStatus = "/api/v1/status/tsdb?"

func TestCardinality(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Reads.Timeout = time.Minute })
	jobs := func(params string) string {
		t.Helper()
		a := i.get(tsdbStatus + "focusLabel=job&" + params)
		require.Equal(t, http.StatusOK, a.code, a.text)
		var body struct{ Data querier.CardinalityStatus }
		require.NoError(t, json.Unmarshal([]byte(a.text), &body))
		require.Empty(t, body.Data.Warnings)
		var rows []string
		for _, g := range body.Data.SeriesCountByFocusLabelValue {
			rows = append(rows, fmt.Sprintf("%s:%d", g.Name, g.Value))
		}
		return strings.Join(rows, " ")
	}
	require.Empty(t, jobs(""))
	at := time.Date(2024, 3, 2, 0, 30, 0, 0, time.UTC)
	for _, ago := range []time.Duration{65 * time.Minute, 0} {
		i.store(t, floats(at.Add(-ago), 1, "__name__", "m", "job", "a"), floats(at.Add(-ago), 1, "__name__", "n", "job", "a"))
	}
	i.store(t, floats(at, 1, "__name__", "größe.m"), floats(at, 1, "__name__", "m", "job", "b", "long", strings.Repeat("x", 500)))
	for params, want := range map[string]string{
		"":                            "a:2 :1 b:1",
		"match[]={}&start=0&end=1e10": "a:2 :1 b:1",
		"topN=1":                      "a:2",
		"limit=1&sortBy=bytes":        "b:1",
		"sortBy=churn":                ":1 b:1 a:2",
		`match[]=m&match[]={job="a"}`: "a:2 b:1",
		`match[]={job=""}`:            ":1",
		"match[]=" + url.QueryEscape(`{"größe.m"}`): ":1",
		"date=2024-03-01":          "a:2",
		"end=2024-03-02T00:00:00Z": "a:2",
		"start=1e10":               "",
		"end=0":                    "",
	} {
		require.Equal(t, want, jobs(params), params)
	}

	plain := i.get(tsdbStatus + "limit=20").json(t)["data"].(map[string]any)
	counted := i.get(tsdbStatus + "topN=20").json(t)["data"].(map[string]any)
	require.Len(t, plain, 5, "without the new parameters, there are only Prometheus's fields")
	for _, field := range []string{"labelValueCountByLabelName", "memoryInBytesByLabelName", "seriesCountByLabelValuePair"} {
		require.Equal(t, plain[field], counted[field])
	}
	require.EqualValues(t, 4, counted["totalSeries"])
	require.EqualValues(t, 8, counted["totalLabelValuePairs"])
	require.EqualValues(t, 2, counted["newSeriesPerHour"])

	for params, want := range map[string]string{
		"match[]=sum(m)": "match[]", "match[]=": "match[]", "start=yesterday": "start", "end=1709339400000": "in seconds",
		"start=2&end=1": "before start", "date=1.3.2024": "YYYY-MM-DD", "date=2024-03-01&end=1": "combined",
		"topN=0": "topN", "match[]=m&limit=10001": "limit", "sortBy=size": "sortBy",
	} {
		a := i.get(tsdbStatus + params)
		require.Equal(t, http.StatusBadRequest, a.code, params)
		require.Contains(t, a.text, want)
	}
}

func TestCardinalityWarnings(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Reads.Timeout, c.Oldest = time.Minute, func() int64 { return 0 } })
	last := i.write(t, "m", 1, 2)
	require.Contains(t, fmt.Sprint(i.get(tsdbStatus + "start=0").json(t)["warnings"]), "object storage")
	require.NotContains(t, i.get(fmt.Sprint(tsdbStatus, "start=", last)).text, "warnings")
	require.Contains(t, i.get(tsdbStatus+`match[]={dc="x"}`).text, "external label")
}

func TestTSDBStatusWithoutSelection(t *testing.T) {
	var cfg api.Config
	i := newInstance(t, func(c *api.Config) { cfg = *c })
	at := time.Now()
	i.store(t, floats(at, 1, "__name__", "m", "id", "1"), floats(at, 1, "__name__", "m", "id", "2"))
	require.JSONEq(t, fmt.Sprintf(`{"status":"success","data":{
		"headStats":{"numSeries":2,"numLabelPairs":3,"chunkCount":2,"minTime":%[1]d,"maxTime":%[1]d},
		"seriesCountByMetricName":[{"name":"m","value":2}],"labelValueCountByLabelName":[{"name":"id","value":2}],
		"memoryInBytesByLabelName":[{"name":"__name__","value":22}],"seriesCountByLabelValuePair":[{"name":"__name__=m","value":2}]}}`,
		at.UnixMilli()), i.get(tsdbStatus+"limit=1").text)
	stock := api.StockHandler(cfg)
	for _, limit := range []string{"0", "-1", "x", "10001"} {
		want := httptest.NewRecorder()
		stock.ServeHTTP(want, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/status/tsdb?limit="+limit, nil))
		got := i.get(tsdbStatus + "limit=" + limit)
		require.Equal(t, want.Code, got.code)
		require.JSONEq(t, want.Body.String(), got.text)
	}
}

func TestCardinalityReservesMemory(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Reads.Timeout, c.Budget = time.Minute, newBudget(t, nil, 2<<20) })
	for n := range 400 {
		i.store(t, floats(time.Now(), 1, "__name__", fmt.Sprint("m", n), "id", fmt.Sprintf("%01000d", n)))
	}
	require.Equal(t, http.StatusUnprocessableEntity, i.get(tsdbStatus+"topN=1").code)
	require.Equal(t, http.StatusOK, i.get(tsdbStatus+"match[]=m1").code)
}

func TestOpenAPIDescribesTSDBStatusOnce(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.Site.Documented = []string{"/status/tsdb"} })
	var doc map[string]any
	require.NoError(t, yaml.UnmarshalStrict([]byte(i.get("/api/v1/openapi.yaml").text), &doc))
	paths := doc["paths"].(map[any]any)
	require.Contains(t, fmt.Sprint(paths["/status/tsdb"]), "focusLabel")
	require.Contains(t, paths, "/status/tsdb/blocks")
}
