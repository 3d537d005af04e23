// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package disks_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

const (
	day = 24 * time.Hour

	// A batch is one remote-write request.
	batchSeries  = 100
	batchSteps   = 240
	batchSamples = batchSeries * batchSteps
	step         = 10 * time.Millisecond
	batchSpan    = batchSteps * step

	// The history takes about 28 MiB, twice what a node must free to leave the low level. Each day
	// has one burst of samples, so that no compaction changes the disk usage by itself.
	historyDays    = 12
	batchesPerDay  = 12
	samplesPerDay  = batchesPerDay * batchSamples
	historySamples = historyDays * samplesPerDay
	// minDataBytes is slightly less than the history and the ballast file.
	minDataBytes = 30 * mib
	// maxDataBytes covers the history, the recent samples and the ballast file.
	maxDataBytes = 38 * mib

	// shortRetention keeps only the last day of the history.
	shortRetention = "time: 36h"
)

// batch returns the samples of a metric from a time on. A tenth of the series has tier="0".
func batch(metric string, from time.Time, value func(series int) float64) []prompb.TimeSeries {
	all := make([]prompb.TimeSeries, batchSeries)
	for i := range all {
		samples := make([]prompb.Sample, batchSteps)
		for k := range samples {
			samples[k] = prompb.Sample{Timestamp: from.UnixMilli() + int64(k)*step.Milliseconds(), Value: value(i)}
		}
		all[i] = prompb.TimeSeries{Labels: client.Labels("__name__", metric, "i", strconv.Itoa(i), "tier", strconv.Itoa(i%10)), Samples: samples}
	}
	return all
}

func (s *site) write(series []prompb.TimeSeries) {
	s.t.Helper()
	s.retry("a write", func(ctx context.Context) error { return s.balancer.Write(ctx, series) })
}

// writeHistory writes the metric "history", with values that cannot be compressed.
func (s *site) writeHistory() {
	rng := rand.New(rand.NewPCG(1, 1))
	for age := historyDays * day; age > 0; age -= day {
		from := s.began.Add(-age).Truncate(2 * time.Hour)
		for range batchesPerDay {
			s.write(batch("history", from, func(int) float64 { return rng.NormFloat64() }))
			from = from.Add(batchSpan)
		}
	}
}

// flushHistory waits until the history is on all disks. If they were shrunk while a part of it was in
// memory, dropping it might not free enough to end the shortage.
func (s *site) flushHistory() {
	s.retry("the tombstone cleanup", s.balancer.Clean) // It starts a flush on every node.
	s.await("the flush of the history", func(context.Context) error {
		for _, n := range s.cluster.Nodes {
			v := volume(n.Dir)
			used, _ := v.space(s.t)
			if data := used - v.logBytes(s.t); data < minDataBytes {
				return fmt.Errorf("%s has only %d bytes of data", n.Name, data)
			}
		}
		return nil
	})
}

// recentEnd returns the timestamp of the first recent sample that has not been acknowledged.
func (s *site) recentEnd() time.Time {
	return s.began.Add(-30 * time.Minute).Add(time.Duration(s.batches) * batchSpan)
}

// writeRecent sends the next batch of the metric "recent", or repeats the one that has failed. Most
// of its series are constant, so that it compresses about as well as real data.
func (s *site) writeRecent(ctx context.Context) error {
	rng := rand.New(rand.NewPCG(2, uint64(s.batches)))
	err := s.balancer.Write(ctx, batch("recent", s.recentEnd(), func(series int) float64 {
		if series%10 == 0 {
			return rng.Float64()
		}
		return math.Pi
	}))
	if err == nil {
		s.batches++
	}
	return err
}

// count returns the number of samples before a time.
func (s *site) count(cl *client.Client, selector string, before time.Time) (n int) {
	s.t.Helper()
	expr := fmt.Sprintf("sum(count_over_time(%s[14d])) or vector(0)", selector)
	s.retry("the result of "+expr, func(ctx context.Context) error {
		result, err := cl.Query(ctx, expr, before.UnixMilli()-1)
		if err == nil {
			n, err = strconv.Atoi(result.Series[0].Points[0].Value)
		}
		return err
	})
	return n
}
