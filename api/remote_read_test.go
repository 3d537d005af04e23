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
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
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
