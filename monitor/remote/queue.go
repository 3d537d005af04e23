// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	promconfig "github.com/prometheus/common/config"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage/remote"
	walrecord "github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/internal/prompatch"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// noFlushDeadline keeps a queue from dropping the data of slow shards when it reshards. close has its
// own deadline.
const noFlushDeadline = 100 * 365 * 24 * time.Hour

// queue wraps Prometheus's queue manager for one endpoint. A single goroutine feeds it, but close,
// status and reportIngestion may be called concurrently.
type queue struct {
	storage  *remote.WriteStorage
	manager  *remote.QueueManager
	client   *queueClient
	registry *prometheus.Registry // Holds only this queue's metrics.
	epoch    int
	// These are the samples that the feed has added to its metrics.
	countedDropped, countedRepeats, countedUnconfirmed float64
}

// keepingRegisterer keeps the metrics of a closed queue, because its last requests can fail too.
type keepingRegisterer struct{ prometheus.Registerer }

func (keepingRegisterer) Unregister(prometheus.Collector) bool { return true }

// openQueue creates and starts a queue for r that sends through client.
func (s *Shipper) openQueue(r *endpoint, client remote.WriteClient) (*queue, error) {
	settings := r.config.QueueConfig
	settings.BatchSendDeadline = model.Duration(r.batchDeadline())
	watched := newQueueClient(r, client)
	return s.openQueueWith(r, settings, watched, mutingHandler{s.opts.Logger.Handler(), &watched.abandoned})
}

// openQueueWith is like openQueue, with the given settings instead of r's queue_config.
func (s *Shipper) openQueueWith(r *endpoint, settings config.QueueConfig, client *queueClient, log slog.Handler) (*queue, error) {
	q := &queue{client: client, registry: prometheus.NewRegistry()}
	logger := slog.New(log)
	// In Prometheus 3.17.0-rc.0, NewWriteStorage also takes enableMetadataWALRecords and
	// enableSTStorage. shipper.go and the tests of internal/prompatch call it too.
	q.storage = remote.NewWriteStorage(logger, keepingRegisterer{q.registry}, s.dir, noFlushDeadline, nil, s.opts.TypeAndUnitLabels)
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
	if err == nil {
		client.callingShard, err = prompatch.CallingShard(q.manager)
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
func (q *queue) append(a *fsm.Added) bool { return q.appendInEpoch(a, q.epoch) }

func (q *queue) appendInEpoch(a *fsm.Added, epoch int) bool {
	q.manager.StoreSeries(a.Series, epoch)
	q.manager.StoreMetadata(a.Metadata)
	return q.manager.Append(a.Floats) && q.manager.AppendHistograms(slices.Concat(a.Histograms[:]...)) &&
		q.manager.AppendFloatHistograms(slices.Concat(a.FloatHistograms[:]...)) && q.manager.AppendExemplars(a.Exemplars)
}

// reportIngestion tells the queue that the cluster has stored more samples, and the newest timestamp.
func (q *queue) reportIngestion(samples uint64, newest int64) {
	app := q.storage.Appender(context.Background()) // It only counts samples, and never fails.
	for range samples {
		_, _ = app.Append(0, labels.EmptyLabels(), newest, 0)
	}
	_ = app.Commit()
}

// pruneSeries removes all series except remaining from the queue's series cache.
func (q *queue) pruneSeries(remaining []walrecord.RefSeries) {
	q.epoch++
	q.manager.UpdateSeriesSegment(remaining, q.epoch)
	q.manager.SeriesReset(q.epoch)
}

// queueStatus is what the metrics of a queue tell about it.
type queueStatus struct {
	pending bool    // Whether any enqueued data has been neither sent nor dropped.
	failed  float64 // The samples that the queue has given up on since it was opened.
	// discarded counts the samples that the queue has not tried to send, other than by relabeling.
	discarded float64
	// These are the highest timestamps in seconds, or 0.
	newestEnqueued, newestSent float64
}

// status fails once the queue has been abandoned, because it is then empty without having sent its data.
func (q *queue) status() (s queueStatus, _ error) {
	families, err := q.registry.Gather()
	for _, f := range families {
		for _, m := range f.GetMetric() {
			switch f.GetName() {
			case "prometheus_remote_storage_samples_pending", "prometheus_remote_storage_histograms_pending",
				"prometheus_remote_storage_exemplars_pending":
				s.pending = s.pending || m.GetGauge().GetValue() != 0
			case "prometheus_remote_storage_samples_failed_total", "prometheus_remote_storage_histograms_failed_total":
				s.failed += m.GetCounter().GetValue()
			case "prometheus_remote_storage_samples_dropped_total", "prometheus_remote_storage_histograms_dropped_total":
				if !slices.ContainsFunc(m.GetLabel(), isRelabelingReason) {
					s.discarded += m.GetCounter().GetValue()
				}
			case queueHighestTimestamp:
				s.newestEnqueued = m.GetGauge().GetValue()
			case queueHighestSent:
				s.newestSent = m.GetGauge().GetValue()
			}
		}
	}
	if q.client.abandoned.Load() {
		return s, errAbandoned
	}
	return s, err
}

func isRelabelingReason(l *dto.LabelPair) bool {
	return l.GetName() == "reason" && l.GetValue() == "dropped_series"
}

// awaitRequest waits until the queue has finished a request, or until the next poll.
func (q *queue) awaitRequest(ctx context.Context) {
	select {
	case <-q.client.requestEnded:
		timeutil.Sleep(ctx, settleDelay)
	case <-timeutil.Next(pollInterval):
	case <-ctx.Done():
	}
}

// close stops the queue and reports whether all of its data was sent. The queue flushes until ctx
// is done.
func (q *queue) close(ctx context.Context) (flushed bool) {
	stop := context.AfterFunc(ctx, q.client.abandon)
	_ = q.storage.Close() // Always returns nil.
	stop()
	flushed = !q.client.abandoned.Load()
	q.client.abandon()
	return flushed
}
