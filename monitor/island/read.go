// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

const (
	// gapMemoryDivisor limits a gapCache, and one response, to a part of the memory limit.
	gapMemoryDivisor = 32
	// readTimeout limits one request to protocol.IslandReadPath.
	readTimeout = 10 * time.Second
	// maxClientReads limits a node's concurrent requests to protocol.IslandReadPath, except for those
	// of rules.
	maxClientReads = 2
	// fetchedSeriesBytes is the memory of a series from a peer, besides its labels and samples.
	fetchedSeriesBytes = 620
	// headerIndex has the log index up to which a response omits the samples of the cluster.
	headerIndex = "X-Deucalion-Index"
)

// errNoStore means that a node has completed its merge and deleted its local store.
var errNoStore = errors.New("the node has no local store")

var errSlowRead = fmt.Errorf("the samples did not arrive within %s", readTimeout)

// serveRead serves protocol.IslandReadPath.
func (i *Island) serveRead(w http.ResponseWriter, r *http.Request) {
	var query prompb.Query
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxResponseBytes))
	err = errors.Join(err, query.Unmarshal(body))
	matchers, matcherErr := remote.FromLabelMatchers(query.Matchers)
	lastDelete, deleteErr := strconv.ParseUint(r.URL.Query().Get("last_delete"), 10, 64)
	if err = errors.Join(err, matcherErr, deleteErr); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	s := i.store.Load()
	if s == nil || !s.acquire() {
		w.WriteHeader(http.StatusGone)
		return
	}
	defer s.release()
	if err := errors.Join(i.opts.FSM.Wait(r.Context(), lastDelete), s.db.Complete()); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	filter, err := i.newFilter(s, writers.FilterOptions{Mint: query.StartTimestampMs, Maxt: query.EndTimestampMs, Final: true})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer filter.Close()
	applied, _ := i.opts.FSM.Applied()
	w.Header().Set(headerIndex, strconv.FormatUint(applied, 10))
	_ = http.NewResponseController(w).Flush() // Tells a large read from a node that does not respond.
	series := storage.NewSeriesSetToChunkSet(filter.Select(r.Context(), true, matchers...))
	frames := remote.NewChunkedWriter(w, noFlush{})
	if _, err := remote.StreamChunkedReadResponses(frames, 0, series, nil, maxResponseBytes, &sync.Pool{}); err != nil {
		panic(http.ErrAbortHandler) // A response that just ended would look complete.
	}
}

// noFlush keeps a remote.ChunkedWriter from sending each series in a packet of its own.
type noFlush struct{}

func (noFlush) Flush() {}

// readPeer returns the matching series in the local store of a node, and their memory.
func (i *Island) readPeer(ctx context.Context, node string, mint, maxt int64, matchers []*labels.Matcher) (series []*fetchedSeries, size int64, _ error) {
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
	if !isRule(ctx) { // Dashboards must not keep a former island from its merge.
		if err := i.clientReads.Start(ctx); err != nil {
			return nil, 0, fmt.Errorf("too many concurrent reads: %w", err)
		}
		defer i.clientReads.Done()
	}
	uri := fmt.Sprintf("%s?last_delete=%d", protocol.IslandReadPath, i.opts.FSM.LastDelete())
	var index uint64
	err = i.request(ctx, node, http.MethodPost, uri, bytes.NewReader(body), func(header http.Header, r io.Reader) (err error) {
		index, err = strconv.ParseUint(header.Get(headerIndex), 10, 64)
		if err != nil {
			return fmt.Errorf("read header %s: %w", headerIndex, err)
		}
		counted := &io.LimitedReader{R: r, N: math.MaxInt64}
		set := remote.NewChunkedSeriesSet(remote.NewChunkedReader(counted, maxResponseBytes, nil), http.NoBody, mint, maxt, func(error) {})
		for set.Next() {
			series = append(series, newFetchedSeries(set.At()))
		}
		size = 2*(math.MaxInt64-counted.N) + int64(len(series))*fetchedSeriesBytes // Labels are held twice.
		if set.Err() != nil && ctx.Err() != nil {
			return errSlowRead
		}
		return set.Err()
	})
	if err == nil {
		err = i.opts.FSM.Wait(ctx, index)
	}
	return series, size, err
}
