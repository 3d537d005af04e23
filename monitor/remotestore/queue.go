// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	walrecord "github.com/prometheus/prometheus/tsdb/record"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/prompatch"
)

// queue is Prometheus's queue manager for one remote store. One goroutine feeds it; close may be called beside.
type queue struct {
	storage  *remote.WriteStorage
	manager  *remote.QueueManager
	client   *shipClient
	registry *prometheus.Registry // the queue's alone
	epoch    int
}

// makeEmptyWAL makes the WAL that every queue manager insists on watching, in <dir>/wal.
func makeEmptyWAL(dir string) error {
	wal := filepath.Join(dir, "wal")
	if err := os.RemoveAll(wal); err != nil {
		return err
	}
	if err := os.MkdirAll(wal, 0o777); err != nil {
		return err
	}
	return os.WriteFile(wlog.SegmentName(wal, 0), nil, 0o666)
}

// openQueue starts a queue.
func (s *Shipper) openQueue(r *remoteStore) (*queue, error) {
	q := &queue{client: newShipClient(&r.client, s.metrics.refused.WithLabelValues(r.name)), registry: prometheus.NewRegistry()}
	logger := slog.New(untilAbandoned{s.opts.Logger.Handler(), q.client.abandoned})
	q.storage = remote.NewWriteStorage(logger, q.registry, s.dir, s.opts.FlushDeadline, nil, s.opts.TypeAndUnitLabels)
	conf := *r.config
	conf.Name, conf.QueueConfig.BatchSendDeadline = r.name, model.Duration(r.batchDeadline())
	err := q.storage.ApplyConfig(&config.Config{
		GlobalConfig: config.GlobalConfig{ExternalLabels: r.external}, RemoteWriteConfigs: []*config.RemoteWriteConfig{&conf},
	})
	if err == nil {
		q.manager, err = prompatch.QueueManager(q.storage)
	}
	if err != nil {
		q.client.abandon()
		return nil, fmt.Errorf("open queue: %w", errors.Join(err, q.storage.Close()))
	}
	q.manager.SetClient(q.client)
	return q, nil
}

// append hands over what an entry has added. It waits while the queue is full; false means that the queue was closed
// meanwhile, and some of it was not taken.
func (q *queue) append(a *fsm.Added) bool {
	q.manager.StoreSeries(a.Series, q.epoch)
	q.manager.StoreMetadata(a.Metadata)
	q.announce(a)
	return q.manager.Append(a.Floats) && q.manager.AppendHistograms(slices.Concat(a.Histograms[:]...)) &&
		q.manager.AppendFloatHistograms(slices.Concat(a.FloatHistograms[:]...)) && q.manager.AppendExemplars(a.Exemplars)
}

// announce tells the queue how much comes in: it works out from that how many shards it needs.
func (q *queue) announce(a *fsm.Added) {
	app := q.storage.AppenderV2(context.Background())
	count := func(t int64) { // which is all that an append does here
		_, _ = app.Append(0, labels.EmptyLabels(), 0, t, 0, nil, nil, storage.AppendV2Options{})
	}
	for _, x := range a.All() {
		count(x.T)
	}
	for range a.Exemplars {
		count(0)
	}
	_ = app.Commit()
}

// forget lets go of all series but the remaining ones.
func (q *queue) forget(remaining []walrecord.RefSeries) {
	q.epoch++
	q.manager.UpdateSeriesSegment(remaining, q.epoch)
	q.manager.SeriesReset(q.epoch)
}

// pending tells whether something that was handed over has neither been sent nor given up by the rules of the queue.
func (q *queue) pending() (bool, error) {
	families, err := q.registry.Gather()
	if err != nil {
		return false, err
	}
	for _, f := range families {
		switch f.GetName() {
		case "prometheus_remote_storage_samples_pending", "prometheus_remote_storage_histograms_pending", "prometheus_remote_storage_exemplars_pending":
			for _, m := range f.GetMetric() {
				if m.GetGauge().GetValue() != 0 {
					return true, nil
				}
			}
		}
	}
	return false, nil
}

// close ends the queue. It sends what it has until ctx ends, at most for the flush deadline, and returns whether all
// has been sent. Waits for an attempt to be repeated are not cut short: it may last for a flush deadline more.
func (q *queue) close(ctx context.Context) (flushed bool) {
	stop := context.AfterFunc(ctx, q.client.abandon)
	_ = q.storage.Close() // has no errors
	stop()
	flushed = !q.client.lossy()
	q.client.abandon()
	return flushed
}
