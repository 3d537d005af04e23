// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"path/filepath"
	"sync"
	"sync/atomic"

	remoteapi "github.com/prometheus/client_golang/exp/api/remote"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// walkRemoteWrite makes the nodes send to walkEndpoint. The walks write hours of samples at once, so
// several shards would get further apart than the endpoint accepts.
const walkRemoteWrite = `
remote_write:
- name: prometheus
  url: http://` + remoteStoreIP + `:9201
  send_native_histograms: true
  queue_config: {max_shards: 1}
  write_relabel_configs:
  - {action: drop, source_labels: [__name__], regex: ` + ballastName + `}
  - {action: labeldrop, regex: cluster}
`

// walkEndpoint is Prometheus's remote-write receiver on a TSDB head, with the default settings. It
// accepts both protocol versions, and has no out-of-order window.
type walkEndpoint struct {
	w        *world
	db       *tsdb.DB
	server   *http.Server
	down     atomic.Bool
	requests atomic.Int64 // The requests that it has processed.

	mu      sync.Mutex // Protects refused.
	refused refusals
}

// refusals describes the errors that the head has returned for samples.
type refusals struct {
	samples points
	count   int // A sample can be refused several times.
	tooOld  bool
}

func startWalkEndpoint(w *world) *walkEndpoint {
	logger := slog.New(slog.DiscardHandler)
	opts := tsdb.DefaultOptions()
	opts.WALSegmentSize, opts.StripeSize = -1, 1 // It never restarts, and has few series.
	db, err := tsdb.Open(filepath.Join(w.dir, "endpoint"), logger, nil, opts, nil)
	require.NoError(w, err)
	db.DisableCompactions() // The head keeps all samples.
	e := &walkEndpoint{w: w, db: db, refused: refusals{samples: points{}}}
	versions := remoteapi.MessageTypes{remoteapi.WriteV1MessageType, remoteapi.WriteV2MessageType}
	receiver := remote.NewWriteHandler(logger, nil, e, versions, false, false)
	e.server = &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if e.down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		receiver.ServeHTTP(w, req)
		e.requests.Add(1)
	})}
	l, err := w.net.Host(string(remoteStore), remoteStoreIP).Listen(remoteStoreIP + ":9201")
	require.NoError(w, err)
	go func() { _ = e.server.Serve(l) }() // Serve returns ErrServerClosed.
	return e
}

func (e *walkEndpoint) close() {
	require.NoError(e.w, e.server.Close())
	require.NoError(e.w, e.db.Close())
}

// takeRefused returns the refusals since the last call.
func (e *walkEndpoint) takeRefused() refusals {
	e.mu.Lock()
	defer e.mu.Unlock()
	refused := e.refused
	e.refused = refusals{samples: points{}}
	return refused
}

// AppenderV2 implements storage.AppendableV2.
func (e *walkEndpoint) AppenderV2(ctx context.Context) promstorage.AppenderV2 {
	return endpointAppender{e.db.AppenderV2(ctx).(promstorage.ExemplarAppenderV2), e}
}

// endpointAppender records the samples that the head refuses.
type endpointAppender struct {
	promstorage.ExemplarAppenderV2
	e *walkEndpoint
}

func (a endpointAppender) Append(
	ref promstorage.SeriesRef, ls labels.Labels, st, t int64, v float64,
	h *histogram.Histogram, fh *histogram.FloatHistogram, o promstorage.AppendV2Options,
) (promstorage.SeriesRef, error) {
	ref, err := a.ExemplarAppenderV2.Append(ref, ls, st, t, v, h, fh, o)
	if err != nil {
		a.e.mu.Lock()
		defer a.e.mu.Unlock()
		refused := &a.e.refused
		refused.samples[point{seriesOf(ls), t}] = v
		refused.count++
		refused.tooOld = refused.tooOld || errors.Is(err, promstorage.ErrOutOfBounds)
	}
	return ref, err
}
