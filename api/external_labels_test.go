// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/stretchr/testify/require"
)

// Matchers apply to the labels as the client sees them, including the external label dc="x".
func TestMatchersOnExternalLabels(t *testing.T) {
	i := newInstance(t, nil)
	now := time.Now().Truncate(time.Second)
	i.store(t, floats(now, 1, "__name__", "m", "i", "plain"), floats(now, 1, "__name__", "m", "i", "own", "dc", "y"),
		floats(now, 1, "__name__", "m", "i", "same", "dc", "x"))
	const eq, neq, re, nre = prompb.LabelMatcher_EQ, prompb.LabelMatcher_NEQ, prompb.LabelMatcher_RE, prompb.LabelMatcher_NRE
	operators := map[prompb.LabelMatcher_Type]string{eq: "=", neq: "!=", re: "=~", nre: "!~"}
	for _, tc := range []struct {
		typ   prompb.LabelMatcher_Type
		value string
		want  string
	}{
		{eq, "x", "plain same"},
		{eq, "y", "own"},
		{eq, "z", ""},
		{eq, "", ""},
		{neq, "x", "own"},
		{neq, "y", "plain same"},
		{neq, "z", "own plain same"},
		{neq, "", "own plain same"},
		{re, "x|z", "plain same"},
		{re, ".+", "own plain same"},
		{re, ".*", "own plain same"},
		{re, "z?", ""},
		{re, "|y", "own"},
		{nre, "x", "own"},
		{nre, "|y", "plain same"},
		{nre, "z.*", "own plain same"},
		{nre, ".*", ""},
	} {
		m := &prompb.LabelMatcher{Type: tc.typ, Name: "dc", Value: tc.value}
		selector := "dc" + operators[tc.typ] + `"` + tc.value + `"`
		name := &prompb.LabelMatcher{Name: "__name__", Value: "m"}
		require.Equal(t, tc.want, ids(i.readSamples(t, now, name, m)), "remote read, samples: %s", selector)
		require.Equal(t, tc.want, ids(i.readChunks(t, now, name, m)), "remote read, chunks: %s", selector)
		var federated [][]prompb.Label
		for _, f := range i.scrape(t, acceptProto, `{__name__="m",`+selector+`}`) {
			for _, s := range f.Metric {
				var ls []prompb.Label
				for _, l := range s.Label {
					ls = append(ls, prompb.Label{Name: l.GetName(), Value: l.GetValue()})
				}
				federated = append(federated, ls)
			}
		}
		require.Equal(t, tc.want, ids(federated), "federation: %s", selector)
	}
	alone := &prompb.LabelMatcher{Name: "dc", Value: "x"}
	require.Equal(t, "plain same", ids(i.readSamples(t, now, alone)), "without any other matcher")
}

// ids returns the sorted values of the label i. It adds a marker for each series that lacks the
// external label.
func ids(series [][]prompb.Label) string {
	out := []string{}
	for _, ls := range series {
		shown := false
		for _, l := range ls {
			shown = shown || l.Name == "dc" && l.Value != ""
			if l.Name == "i" {
				out = append(out, l.Value)
			}
		}
		if !shown {
			out = append(out, "without the external label")
		}
	}
	slices.Sort(out)
	return strings.Join(out, " ")
}

func (i *instance) readSamples(t *testing.T, at time.Time, matchers ...*prompb.LabelMatcher) (series [][]prompb.Label) {
	t.Helper()
	a := i.do(http.MethodPost, "/api/v1/read", readRequest(t, at.Unix(), at.Unix(), nil, matchers...))
	require.Equal(t, 200, a.code, a.text)
	body, err := snappy.Decode(nil, []byte(a.text))
	require.NoError(t, err)
	var res prompb.ReadResponse
	require.NoError(t, res.Unmarshal(body))
	for _, s := range res.Results[0].Timeseries {
		require.Len(t, s.Samples, 1)
		series = append(series, s.Labels)
	}
	return series
}

func (i *instance) readChunks(t *testing.T, at time.Time, matchers ...*prompb.LabelMatcher) (series [][]prompb.Label) {
	t.Helper()
	chunks := []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS}
	a := i.do(http.MethodPost, "/api/v1/read", readRequest(t, at.Unix(), at.Unix(), chunks, matchers...))
	require.Equal(t, 200, a.code, a.text)
	stream := remote.NewChunkedReader(strings.NewReader(a.text), 1<<20, nil)
	for {
		var res prompb.ChunkedReadResponse
		if err := stream.NextProto(&res); err == io.EOF {
			return series
		} else {
			require.NoError(t, err)
		}
		require.Len(t, res.ChunkedSeries[0].Chunks, 1)
		series = append(series, res.ChunkedSeries[0].Labels)
	}
}
