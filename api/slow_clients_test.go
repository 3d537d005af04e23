// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"context"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/util/annotations"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/api/storepb"
	"github.com/deucaliondb/deucalion/storage/readbudget"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// bulkySource has more data than the buffers of a connection hold. It stands for a flushed memtable.
type bulkySource struct {
	series []storage.Series
	values []string
	needed atomic.Bool // Whether writes need its memory.
	open   atomic.Int64
}

func newBulkySource() *bulkySource {
	s := &bulkySource{}
	for n := range 500 {
		value := fmt.Sprintf("%064000d", n)
		s.values = append(s.values, value)
		s.series = append(s.series, storage.NewListSeries(labels.FromStrings("__name__", "m", "n", value), chunks.GenerateSamples(1, 1)))
	}
	return s
}

func (s *bulkySource) BlocksWrites() (uint32, bool) { return 1, s.needed.Load() }
func (*bulkySource) BlocksCleanup() bool            { return false }

func (s *bulkySource) Querier(int64, int64) (storage.Querier, error) {
	s.open.Add(1)
	return readbudget.Pinning(bulkyQuerier{storage.NoopQuerier(), s}, s), nil
}

func (s *bulkySource) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := s.Querier(mint, maxt)
	return encodingQuerier{q}, err
}

type bulkyQuerier struct {
	storage.Querier
	source *bulkySource
}

func (q bulkyQuerier) Select(context.Context, bool, *storage.SelectHints, ...*labels.Matcher) storage.SeriesSet {
	return seriesutil.NewList(q.source.series, storage.EmptySeriesSet())
}

func (q bulkyQuerier) LabelValues(context.Context, string, *storage.LabelHints, ...*labels.Matcher) ([]string, annotations.Annotations, error) {
	return q.source.values, nil, nil
}

func (q bulkyQuerier) Close() error {
	q.source.open.Add(-1)
	return nil
}

type encodingQuerier struct{ storage.Querier }

func (q encodingQuerier) Select(ctx context.Context, sorted bool, h *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	return storage.NewSeriesSetToChunkSet(q.Querier.Select(ctx, sorted, h, ms...))
}

// A streamingClient begins a read, and returns a function that reads the rest of its response.
type streamingClient func(t *testing.T, server *httptest.Server) (finish func() error)

func httpStream(method, path, body string) streamingClient {
	return func(t *testing.T, server *httptest.Server) func() error {
		request, err := http.NewRequestWithContext(t.Context(), method, server.URL+path, strings.NewReader(body))
		require.NoError(t, err)
		request.Header.Set("Accept-Encoding", "identity")
		response, err := server.Client().Do(request)
		require.NoError(t, err)
		require.Equal(t, http.StatusOK, response.StatusCode)
		return func() error {
			defer response.Body.Close()
			_, err := io.Copy(io.Discard, response.Body)
			return err
		}
	}
}

func storeStream(t *testing.T, server *httptest.Server) func() error {
	conn, err := grpc.NewClient(server.Listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(1<<16))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, conn.Close()) })
	in, err := storepb.NewStoreClient(conn).Series(t.Context(), &storepb.SeriesRequest{MaxTime: math.MaxInt64})
	require.NoError(t, err)
	_, err = in.Recv()
	require.NoError(t, err)
	return func() error {
		for err == nil {
			_, err = in.Recv()
		}
		if err == io.EOF {
			return nil
		}
		return err
	}
}

func streamingClients(t *testing.T) map[string]streamingClient {
	streamed := []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS}
	return map[string]streamingClient{
		"export":       httpStream(http.MethodGet, "/api/v1/export?match[]=m", ""),
		"remote read":  httpStream(http.MethodPost, "/api/v1/read", readRequest(t, 0, 9, streamed, &prompb.LabelMatcher{Name: "__name__", Value: "m"})),
		"series":       httpStream(http.MethodGet, "/api/v1/series?match[]=m", ""),
		"label values": httpStream(http.MethodGet, "/api/v1/label/n/values", ""),
		"Store API":    storeStream,
	}
}

func serveSource(t *testing.T, source *bulkySource) *httptest.Server {
	_, server := newInstance(t, func(c *api.Config) { c.Source, c.Exact = source, source }).dial(t, false)
	return server
}

func TestSlowClientsYieldToWrites(t *testing.T) {
	for name, begin := range streamingClients(t) {
		t.Run(name, func(t *testing.T) {
			source := newBulkySource()
			server := serveSource(t, source)
			require.NoError(t, begin(t, server)())
			finish := begin(t, server)
			source.needed.Store(true)
			// The wait is shorter than the timeout for stalled clients.
			require.Eventually(t, func() bool { return source.open.Load() == 0 }, 25*time.Second, time.Millisecond)
			require.Error(t, finish(), "an aborted read must not look complete")
		})
	}
}

type panickingSeries struct{ storage.Series }

func (panickingSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator { panic("bad chunk") }

func TestPanicBreaksAStartedResponse(t *testing.T) {
	source := newBulkySource()
	last := len(source.series) - 1
	source.series[last] = panickingSeries{source.series[last]}
	server := serveSource(t, source)
	for _, name := range []string{"export", "remote read", "Store API"} {
		require.Error(t, streamingClients(t)[name](t, server)(), name)
	}
}
