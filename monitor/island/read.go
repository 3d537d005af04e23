// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
)

const (
	// readPath is the peer endpoint that serves a prompb.Query from the local store, as a streamed
	// remote read response.
	readPath = "/island/read"
	// gapMemoryDivisor limits a gapCache, and one response, to a part of the memory limit.
	gapMemoryDivisor = 32
	// readTimeout limits one request to readPath.
	readTimeout = 10 * time.Second
)

// errNoStore means that a node has completed its merge and deleted its local store.
var errNoStore = errors.New("the node has no local store")

// serveRead serves readPath.
func (i *Island) serveRead(w http.ResponseWriter, r *http.Request) {
	var query prompb.Query
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxResponseBytes))
	err = errors.Join(err, query.Unmarshal(body))
	matchers, matcherErr := remote.FromLabelMatchers(query.Matchers)
	if err = errors.Join(err, matcherErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s := i.store.Load()
	if s == nil || !s.acquire() {
		w.WriteHeader(http.StatusGone)
		return
	}
	defer s.release()
	q, err := s.db.ChunkQuerier(query.StartTimestampMs, query.EndTimestampMs)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer q.Close()
	// The client trims the chunks, which saves encoding them again.
	hints := &storage.SelectHints{Start: query.StartTimestampMs, End: query.EndTimestampMs, DisableTrimming: true}
	series := q.Select(r.Context(), false, hints, matchers...)
	frames := remote.NewChunkedWriter(w, noFlush{})
	if _, err := remote.StreamChunkedReadResponses(frames, 0, series, nil, maxResponseBytes, &sync.Pool{}); err != nil {
		panic(http.ErrAbortHandler) // A response that just ended would look complete.
	}
}

// noFlush keeps a remote.ChunkedWriter from sending each series in a packet of its own.
type noFlush struct{}

func (noFlush) Flush() {}

// readPeer returns the matching series in the local store of a node, and their memory.
func (i *Island) readPeer(ctx context.Context, node string, mint, maxt int64, matchers []*labels.Matcher) (series []storage.Series, size int64, _ error) {
	query, err := remote.ToQuery(mint, maxt, matchers, nil)
	if err != nil {
		return nil, 0, err
	}
	body, err := query.Marshal()
	if err != nil {
		return nil, 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	err = i.request(ctx, node, http.MethodPost, readPath, bytes.NewReader(body), func(r io.Reader) error {
		counted := &io.LimitedReader{R: r, N: math.MaxInt64}
		set := remote.NewChunkedSeriesSet(remote.NewChunkedReader(counted, maxResponseBytes, nil), http.NoBody, mint, maxt, func(error) {})
		for set.Next() {
			series = append(series, &storage.SeriesEntry{Lset: set.At().Labels(), SampleIteratorFn: set.At().Iterator})
		}
		size = 2*(math.MaxInt64-counted.N) + int64(len(series))*headSeriesBytes // Labels are held twice.
		return set.Err()
	})
	return series, size, err
}
