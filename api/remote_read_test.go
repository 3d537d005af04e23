// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/tsdbutil"
	"github.com/prometheus/prometheus/util/compression"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage"
)

// readRequest returns the body of a remote read request. start and end are in seconds.
func readRequest(t *testing.T, start, end int64, types []prompb.ReadRequest_ResponseType, matchers ...*prompb.LabelMatcher) string {
	t.Helper()
	body, err := (&prompb.ReadRequest{AcceptedResponseTypes: types, Queries: []*prompb.Query{{
		StartTimestampMs: start * 1000, EndTimestampMs: end * 1000, Matchers: matchers,
	}}}).Marshal()
	require.NoError(t, err)
	return string(snappy.Encode(nil, body))
}

func (i *instance) remoteRead(t *testing.T, last int64, types ...prompb.ReadRequest_ResponseType) response {
	t.Helper()
	a := i.do(http.MethodPost, "/api/v1/read", readRequest(t, last-1, last, types, &prompb.LabelMatcher{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: "a|b"}))
	require.Equal(t, 200, a.code, a.text)
	require.NotEmpty(t, a.header.Get("X-Deucalion-Index"))
	return a
}

// A concurrency limit of 0 means no limit, as the flag's help says.
func TestRemoteReadWithoutLimit(t *testing.T) {
	i := newInstance(t, func(c *api.Config) { c.RemoteRead.Concurrency = 0 })
	last := i.write(t, "a", 1, 2, 3)
	done := make(chan int, 1)
	go func() { done <- i.remoteRead(t, last).code }()
	select {
	case code := <-done:
		require.Equal(t, http.StatusOK, code)
	case <-time.After(30 * time.Second):
		t.Fatal("timed out waiting for the response")
	}
}

func TestRemoteReadEqualsThatOfPrometheus(t *testing.T) {
	const sampleLimit = 1500
	i := newInstance(t, func(c *api.Config) {
		c.RemoteRead.Samples, c.PrometheusConfig = sampleLimit, func() config.Config { return config.Config{} }
	})
	rnd, start := rand.New(rand.NewPCG(1, 0)), time.Now().UnixMilli()-1000
	special := []float64{0, math.Copysign(0, -1), math.Float64frombits(value.StaleNaN), math.Inf(1), 1.5}
	for n := range 12 {
		s := prompb.TimeSeries{Labels: promLabels("__name__", fmt.Sprint("m", n%3), "id", fmt.Sprint(n))}
		for at := start; at < start+1000; at += 1 + rnd.Int64N(8) {
			switch {
			case n%4 == 0 && at > start+500:
				s.Histograms = append(s.Histograms, prompb.FromIntHistogram(at, tsdbutil.GenerateTestHistogram(at-start)))
			case n%4 == 1 && at > start+800:
				s.Histograms = append(s.Histograms, prompb.FromFloatHistogram(at, tsdbutil.GenerateTestFloatHistogram(at-start)))
			default:
				s.Samples = append(s.Samples, prompb.Sample{Timestamp: at, Value: special[rnd.IntN(len(special))]})
			}
		}
		i.store(t, s)
	}
	stock := remote.NewReadHandler(slog.New(slog.DiscardHandler), nil, i.FSM.ExactQueryable(), func() config.Config { return config.Config{} }, sampleLimit, 1, 1<<20)
	codes := map[int]int{}
	for range 60 {
		var request prompb.ReadRequest
		for range rnd.IntN(4) {
			from, name := start+rnd.Int64N(600)-100, []string{"m0", "m.", "none", "("}[rnd.IntN(7)/2]
			request.Queries = append(request.Queries, &prompb.Query{
				StartTimestampMs: from, EndTimestampMs: from + rnd.Int64N(1500),
				Matchers: []*prompb.LabelMatcher{{Type: prompb.LabelMatcher_RE, Name: "__name__", Value: name}},
			})
		}
		body, err := request.Marshal()
		require.NoError(t, err)
		text, want := string(snappy.Encode(nil, body)), httptest.NewRecorder()
		stock.ServeHTTP(want, httptest.NewRequest(http.MethodPost, "/", strings.NewReader(text)))
		got := i.do(http.MethodPost, "/api/v1/read", text)
		codes[got.code]++
		require.Equal(t, want.Code, got.code, got.text)
		require.Equal(t, want.Header().Get("Content-Type"), got.header.Get("Content-Type"))
		if got.code != http.StatusOK {
			require.Equal(t, want.Body.String(), got.text)
			continue
		}
		wantMessage, wantErr := compression.Decode(compression.Snappy, want.Body.Bytes(), nil)
		gotMessage, gotErr := compression.Decode(compression.Snappy, []byte(got.text), nil)
		require.NoError(t, errors.Join(wantErr, gotErr))
		require.Equal(t, wantMessage, gotMessage)
	}
	require.Len(t, codes, 3, "responses by status: %v", codes)
}

func TestStreamedRemoteReadOfBucket(t *testing.T) {
	b := objstore.NewInMemBucket()
	uploaded := uploadSeries(t, b, labels.FromStrings("__name__", "archived"), 4000)
	request := func(b objstore.Bucket, start, end int64) response {
		streamed := []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS}
		body := readRequest(t, start, end, streamed, &prompb.LabelMatcher{Name: "__name__", Value: "archived"})
		return newInstanceWithBucket(t, b, uploaded).do(http.MethodPost, "/api/v1/read", body)
	}
	read := func(start, end int64) (sent []prompb.Chunk, times []int64) {
		a := request(b, start, end)
		require.Equal(t, http.StatusOK, a.code, a.text)
		var frame prompb.ChunkedReadResponse
		frames := remote.NewChunkedReader(strings.NewReader(a.text), 1<<20, nil)
		require.NoError(t, frames.NextProto(&frame))
		sent = frame.ChunkedSeries[0].Chunks
		require.ErrorIs(t, frames.NextProto(&frame), io.EOF)
		for _, c := range sent {
			chunk, err := chunkenc.FromData(chunkenc.Encoding(c.Type), c.Data)
			require.NoError(t, err)
			for it := chunk.Iterator(nil); it.Next() != chunkenc.ValNone; {
				at, v := it.At()
				require.Equal(t, float64(at), v)
				times = append(times, at)
			}
		}
		return sent, times
	}
	stored, all := read(0, 4)
	require.Len(t, all, 4000)

	selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, "__name__", "archived")}
	uploaded.Changes = []fsm.Change{{Index: 1, Deletion: storage.Deletion{Mint: 1500, Maxt: 2000, Selectors: [][]*labels.Matcher{selector}}}}
	isHidden := func(at int64) bool { return at < 1000 || 1500 <= at && at <= 2000 || at > 3000 }
	sent, times := read(1, 3)
	require.Equal(t, slices.DeleteFunc(all, isHidden), times)
	intact := slices.DeleteFunc(stored, func(c prompb.Chunk) bool { return isHidden(c.MinTimeMs) || isHidden(c.MaxTimeMs) })
	require.NotEmpty(t, intact)
	require.Subset(t, sent, intact, "encoding the samples again would move the chunk boundaries")

	a := request(objstore.NewInMemBucket(), 0, 4)
	require.Equal(t, http.StatusUnprocessableEntity, a.code, "the block is missing")
	require.Contains(t, a.text, "cannot be read from object storage")
}
