// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	walrecord "github.com/prometheus/prometheus/tsdb/record"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/storage"
)

const (
	// readAhead is the number of samples that a seriesWriter passes to its queue at once.
	readAhead = 2000
	// firstWriterRef is above the refs of an fsm.LogReader, whose series may be in the same queue.
	firstWriterRef = chunks.HeadSeriesRef(1) << 63
	// writerEpoch is below every queue.epoch, so that a seriesWriter can remove just its own series.
	writerEpoch = -1
	// maxWriterSeries is how many series a seriesWriter leaves in the queue's cache. Removing them
	// visits all series of the queue.
	maxWriterSeries = 100_000
)

// seriesWriter passes whole series to a queue. A series may get another shard with each writer, so the
// queue must be drained before it gets later samples. Not safe for concurrent use.
type seriesWriter struct {
	fsm   *fsm.FSM
	queue *queue

	batch  fsm.Added
	series chunks.HeadSeriesRef // The number of series so far.
}

// add enqueues a series, whose samples must be in order. It fails if the queue has been closed.
func (w *seriesWriter) add(ls labels.Labels, samples []storage.Sample) error {
	ref := firstWriterRef + w.series
	w.series++
	w.batch.Series = append(w.batch.Series, walrecord.RefSeries{Ref: ref, Labels: ls})
	m, found := w.fsm.SeriesMetadata(ls.Get(model.MetricNameLabel))
	if found {
		w.batch.Metadata = append(w.batch.Metadata, walrecord.RefMetadata{Ref: ref, Type: uint8(walrecord.GetMetricType(m.Type)), Unit: m.Unit, Help: m.Help})
	}
	for n, x := range samples {
		// A batch is sent by type, so the stale marker of a histogram would overtake the histogram.
		if n > 0 && typeOf(x) != typeOf(samples[n-1]) {
			if err := w.flush(); err != nil {
				return err
			}
		}
		w.batch.Add(ref, x)
	}
	switch {
	case w.series%maxWriterSeries == 0:
		return w.close()
	case max(w.batch.Len(), len(w.batch.Series)) >= readAhead:
		return w.flush()
	}
	return nil
}

func (w *seriesWriter) flush() error {
	accepted := w.queue.appendInEpoch(&w.batch, writerEpoch)
	w.batch = fsm.Added{}
	if !accepted {
		return errAbandoned
	}
	return nil
}

// close enqueues the remaining samples, and removes the series so far from the queue's cache.
func (w *seriesWriter) close() error {
	err := w.flush()
	w.queue.manager.SeriesReset(writerEpoch + 1)
	return err
}
