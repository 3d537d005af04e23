// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotestore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	promconfig "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/storage/remote"
	walrecord "github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/util/tick"
)

// queue wraps Prometheus's queue manager for one endpoint. A single goroutine feeds it, but close
// may be called concurrently.
type queue struct {
	storage  *remote.WriteStorage
	manager  *remote.QueueManager
	client   *queueClient
	registry *prometheus.Registry // Holds only this queue's metrics.
	epoch    int
	counted  float64 // Failed samples that the feed has added to its metrics.
}

// openQueue creates and starts a queue for r that sends through client.
func (s *Shipper) openQueue(r *endpoint, client remote.WriteClient) (*queue, error) {
	settings := r.config.QueueConfig
	settings.BatchSendDeadline = model.Duration(r.batchDeadline())
	watched := newQueueClient(client, s.metrics.rejected.WithLabelValues(r.name))
	return s.openQueueWith(r, settings, watched, mutingHandler{s.opts.Logger.Handler(), watched.abandoned})
}

// openQueueWith is like openQueue, with the given settings instead of r's queue_config.
func (s *Shipper) openQueueWith(r *endpoint, settings config.QueueConfig, client *queueClient, log slog.Handler) (*queue, error) {
	q := &queue{client: client, registry: prometheus.NewRegistry()}
	logger := slog.New(log)
	q.storage = remote.NewWriteStorage(logger, q.registry, s.dir, s.opts.FlushDeadline, nil, s.opts.TypeAndUnitLabels)
	conf := *r.config
	conf.URL = redactQuery(conf.URL) // The queue's metrics show it.
	conf.Name, conf.QueueConfig = r.name, settings
	// The storage builds a client that is replaced below. That must not fail on a missing file.
	conf.HTTPClientConfig = promconfig.DefaultHTTPClientConfig
	conf.SigV4Config, conf.AzureADConfig, conf.GoogleIAMConfig = nil, nil, nil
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

// append enqueues the data that one log entry has added, and blocks while the queue is full. It
// returns false if the queue was closed before it accepted all of the data.
func (q *queue) append(a *fsm.Added) bool {
	q.manager.StoreSeries(a.Series, q.epoch)
	q.manager.StoreMetadata(a.Metadata)
	q.reportIngestion(a)
	return q.manager.Append(a.Floats) && q.manager.AppendHistograms(slices.Concat(a.Histograms[:]...)) &&
		q.manager.AppendFloatHistograms(slices.Concat(a.FloatHistograms[:]...)) && q.manager.AppendExemplars(a.Exemplars)
}

// reportIngestion reports the number of incoming samples to the queue, which derives its number of
// shards from that rate.
func (q *queue) reportIngestion(a *fsm.Added) {
	app := q.storage.AppenderV2(context.Background())
	count := func(t int64) { // This appender only counts samples and stores nothing.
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

// pruneSeries removes all series except remaining from the queue's series cache.
func (q *queue) pruneSeries(remaining []walrecord.RefSeries) {
	q.epoch++
	q.manager.UpdateSeriesSegment(remaining, q.epoch)
	q.manager.SeriesReset(q.epoch)
}

// progress reports whether any enqueued data has been neither sent nor dropped by the queue, and
// returns the number of samples that the queue has given up on since it was opened.
func (q *queue) progress() (pending bool, failed float64, err error) {
	families, err := q.registry.Gather()
	for _, f := range families {
		for _, m := range f.GetMetric() {
			switch f.GetName() {
			case "prometheus_remote_storage_samples_pending", "prometheus_remote_storage_histograms_pending",
				"prometheus_remote_storage_exemplars_pending":
				pending = pending || m.GetGauge().GetValue() != 0
			case "prometheus_remote_storage_samples_failed_total", "prometheus_remote_storage_histograms_failed_total":
				failed += m.GetCounter().GetValue()
			}
		}
	}
	return pending, failed, err
}

// awaitRequest waits until the queue has finished a request, or until the next poll.
func (q *queue) awaitRequest(ctx context.Context) {
	select {
	case <-q.client.requestEnded:
		cluster.Sleep(ctx, settleDelay)
	case <-tick.Next(pollInterval):
	case <-ctx.Done():
	}
}

// close stops the queue and reports whether all of its data was sent. The queue flushes until ctx
// is done, for at most the flush deadline. A retry backoff cannot be interrupted, so close may
// return up to one flush deadline after ctx is done.
func (q *queue) close(ctx context.Context) (flushed bool) {
	stop := context.AfterFunc(ctx, q.client.abandon)
	_ = q.storage.Close() // Always returns nil.
	stop()
	flushed = !q.client.mayHaveDropped()
	q.client.abandon()
	return flushed
}
