// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"fmt"
	"io"
	"math"
	"testing"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/cluster"
)

func storeText(ls []*storepb.Label) string {
	out := ""
	for _, l := range ls {
		out += fmt.Sprintf("%s=%s ", l.GetName(), l.GetValue())
	}
	return out
}

// The Store API must return sorted series with the external labels, and support matchers on them.
func TestStoreAPI(t *testing.T) {
	i := newInstance(t, nil)
	conn, _ := i.dial(t, false)
	ctx := callContext(t)
	last := i.write(t, "a", 1, 2, 3)
	series := func(r *storepb.SeriesRequest) (rows []string, samples int) {
		t.Helper()
		r.MaxTime = math.MaxInt64
		in, err := storepb.NewStoreClient(conn).Series(ctx, r)
		require.NoError(t, err)
		for {
			resp, err := in.Recv()
			if errors.Is(err, io.EOF) {
				return rows, samples
			}
			require.NoError(t, err)
			rows = append(rows, storeText(resp.GetSeries().GetLabels()))
			for _, c := range resp.GetSeries().GetChunks() {
				chunk, err := chunkenc.FromData(chunkenc.EncXOR, c.GetRaw().GetData())
				require.NoError(t, err)
				samples += chunk.NumSamples()
			}
		}
	}
	i.store(t, prompb.TimeSeries{
		Labels:  []prompb.Label{{Name: "__name__", Value: "a"}, {Name: "a", Value: "1"}},
		Samples: []prompb.Sample{{Timestamp: last * 1000, Value: 1}},
	}, prompb.TimeSeries{
		Labels:  []prompb.Label{{Name: "__name__", Value: "a"}, {Name: "e", Value: "1"}},
		Samples: []prompb.Sample{{Timestamp: last * 1000, Value: 1}},
	})
	eq := func(name, value string) []*storepb.LabelMatcher {
		return []*storepb.LabelMatcher{{Name: "__name__", Value: "a"}, {Name: name, Value: value}}
	}
	rows, n := series(&storepb.SeriesRequest{Matchers: eq("dc", "x")})
	require.Equal(t, []string{"__name__=a a=1 dc=x ", "__name__=a dc=x e=1 ", "__name__=a dc=x job=j "}, rows)
	require.Equal(t, 5, n)
	rows, n = series(&storepb.SeriesRequest{Matchers: eq("dc", "y")})
	require.Empty(t, rows)
	require.Zero(t, n)
	rows, n = series(&storepb.SeriesRequest{SkipChunks: true, WithoutReplicaLabels: []string{"dc"}})
	require.Equal(t, []string{"__name__=a a=1 ", "__name__=a e=1 ", "__name__=a job=j "}, rows)
	require.Zero(t, n)

	names, err := storepb.NewStoreClient(conn).LabelNames(ctx, &storepb.LabelNamesRequest{End: math.MaxInt64, Matchers: eq("dc", "x")})
	require.NoError(t, err)
	require.Equal(t, []string{"__name__", "a", "dc", "e", "job"}, names.GetNames())
	for label, want := range map[string][]string{"dc": {"x"}, "job": {"j"}, "none": nil} {
		values, err := storepb.NewStoreClient(conn).LabelValues(ctx, &storepb.LabelValuesRequest{End: math.MaxInt64, Label: label})
		require.NoError(t, err)
		require.Equal(t, want, values.GetValues(), label)
	}
	info, err := storepb.NewInfoClient(conn).Info(ctx, &storepb.InfoRequest{})
	require.NoError(t, err)
	require.Equal(t, "dc=x ", storeText(info.GetLabelSets()[0].GetLabels()))
	require.LessOrEqual(t, info.GetStore().GetMinTime(), last*1000)

	i.Set(state{ReadyErr: cluster.ErrStopped})
	_, err = storepb.NewStoreClient(conn).LabelNames(ctx, &storepb.LabelNamesRequest{End: math.MaxInt64})
	require.Equal(t, codes.Unavailable, status.Code(err), "Unavailable lets Thanos continue with its other stores")
}

// In Thanos, external labels override a series' own labels, both here and in object storage.
func TestStoreAPIHasExternalLabels(t *testing.T) {
	i := newInstance(t, nil)
	conn, _ := i.dial(t, false)
	now := time.Now().Truncate(time.Second)
	i.store(t, floats(now, 1, "__name__", "m", "dc", "other"), floats(now, 1, "__name__", "m", "i", "plain"))
	store := storepb.NewStoreClient(conn)
	for value, want := range map[string]int{"x": 2, "other": 0} {
		in, err := store.Series(callContext(t), &storepb.SeriesRequest{MaxTime: math.MaxInt64, Matchers: []*storepb.LabelMatcher{{Name: "dc", Value: value}}})
		require.NoError(t, err)
		n := 0
		for {
			resp, err := in.Recv()
			if err != nil {
				break
			}
			n++
			require.Contains(t, storeText(resp.GetSeries().GetLabels()), "x")
		}
		require.Equal(t, want, n, value)
	}
	for metric, want := range map[string][]string{"m": {"x"}, "none": nil} {
		values, err := store.LabelValues(callContext(t), &storepb.LabelValuesRequest{
			End: math.MaxInt64, Label: "dc", Matchers: []*storepb.LabelMatcher{{Name: "__name__", Value: metric}},
		})
		require.NoError(t, err)
		require.Equal(t, want, values.GetValues(), metric)
	}
}
