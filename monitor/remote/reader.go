// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/libmetrics"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// Reader serves queries by merging the local data with that of the configured remote_read
// endpoints. As in Prometheus, remote reads are best effort, and their errors become warnings. Safe
// for concurrent use.
type Reader struct {
	storage.SampleAndChunkQueryable
	fsm       *fsm.FSM
	endpoints atomic.Pointer[[]storage.SampleAndChunkQueryable]
	// health is keyed by the hash of the section. The pointer also keeps Reader comparable.
	health atomic.Pointer[map[string]*readHealth]
}

// NewReader returns a Reader that merges remote data with local, which must include the data of f.
// It has no endpoints until ApplyConfig is called. The metrics of its clients are collected by
// libmetrics.Global.
func NewReader(f *fsm.FSM, local storage.SampleAndChunkQueryable, _ *slog.Logger) *Reader {
	r := &Reader{fsm: f}
	r.endpoints.Store(&[]storage.SampleAndChunkQueryable{})
	r.SampleAndChunkQueryable = fanout{r, local}
	return r
}

// HasEndpoints reports whether any remote_read endpoint is configured.
func (r *Reader) HasEndpoints() bool { return len(*r.endpoints.Load()) > 0 }

// localMargin is how long after the oldest local sample the remote endpoints are still queried if
// read_recent is off. Local data is incomplete at first, because not all targets are scraped from
// the start. The value is the same as in Prometheus.
const localMargin = 4 * time.Hour

// localStart returns the time from which queries are served from local data only.
func (r *Reader) localStart() (int64, error) {
	start, err := r.fsm.StartTime()
	// Otherwise there are no local samples.
	if margin := localMargin.Milliseconds(); start < math.MaxInt64-margin {
		start += margin
	}
	return start, err
}

// ApplyConfig applies the remote_read sections of file. On error, nothing changes.
func (r *Reader) ApplyConfig(file *config.Config) error {
	urls, err := r.replaceEndpoints(file)
	if err != nil {
		return err
	}
	libmetrics.DeleteGlobal("prometheus_remote_read_client_", func(ls prometheus.Labels) bool {
		return ls["url"] != urls[ls["remote_name"]]
	})
	return nil
}

// replaceEndpoints creates the clients for file. It returns their URLs by name, as their metrics
// show them.
func (r *Reader) replaceEndpoints(file *config.Config) (map[string]string, error) {
	urls := map[string]string{}
	health := map[string]*readHealth{}
	previous := *cmp.Or(r.health.Load(), &health)
	endpoints, known := []storage.SampleAndChunkQueryable{}, map[string]bool{}
	for _, rr := range file.RemoteReadConfigs {
		hash, err := sectionHash("read", rr, rr.URL, known)
		if err != nil {
			return nil, err
		}
		c := *rr
		moveCredentials(&c.URL, &c.HTTPClientConfig)
		name := cmp.Or(rr.Name, hash[:6])
		urls[name] = redactQuery(c.URL).String()
		client, err := newReadClient(name, &remote.ClientConfig{
			URL: c.URL, Timeout: c.RemoteTimeout, ChunkedReadLimit: c.ChunkedReadLimit,
			HTTPClientConfig: c.HTTPClientConfig, Headers: c.Headers,
		})
		if err != nil {
			return nil, fmt.Errorf("remote_read %s: %w", rr.URL.Redacted(), err)
		}
		external, required := labels.EmptyLabels(), []*labels.Matcher{}
		if rr.FilterExternalLabels {
			external = file.GlobalConfig.ExternalLabels
		}
		for name, value := range rr.RequiredMatchers {
			required = append(required, labels.MustNewMatcher(labels.MatchEqual, string(name), string(value)))
		}
		health[hash] = cmp.Or(previous[hash], &readHealth{})
		client = &failFastClient{recoveringClient{client}, health[hash]}
		endpoints = append(endpoints, remote.NewSampleAndChunkQueryableClient(client, external, required, rr.ReadRecent, r.localStart))
	}
	r.health.Store(&health)
	r.endpoints.Store(&endpoints)
	return urls, nil
}

// fanout queries the local data and all endpoints of a Reader. At equal timestamps, the local sample
// wins, and then that of the first endpoint in the configuration.
type fanout struct {
	reader *Reader
	local  storage.SampleAndChunkQueryable
}

func (f fanout) Querier(mint, maxt int64) (storage.Querier, error) {
	local, err := f.local.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	all := []storage.Querier{local}
	for _, s := range *f.reader.endpoints.Load() {
		q, err := s.Querier(mint, maxt)
		if err != nil {
			for _, opened := range all {
				err = errors.Join(err, opened.Close())
			}
			return nil, err
		}
		if q != storage.NoopQuerier() { // Otherwise the endpoint does not serve the range.
			all = append(all, q)
		}
	}
	return seriesutil.Fanout(querier.Overlay, all...), nil
}

func (f fanout) ChunkQuerier(mint, maxt int64) (storage.ChunkQuerier, error) {
	if !f.reader.HasEndpoints() {
		return f.local.ChunkQuerier(mint, maxt)
	}
	q, err := f.Querier(mint, maxt)
	if err != nil {
		return nil, err
	}
	return chunkQuerier{q}, nil
}

// chunkQuerier returns the merged samples as chunks.
type chunkQuerier struct{ storage.Querier }

func (q chunkQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	return querier.ToChunks(ctx, q.Querier.Select(ctx, sorted, hints, ms...))
}
