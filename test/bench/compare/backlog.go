// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

// backlog is the past samples of some series, at a fixed interval up to end.
type backlog struct {
	series         []prompb.TimeSeries
	end            time.Time
	span, interval time.Duration
	// add adds sample k to a copy of series i. Its timestamp is t.
	add func(s *prompb.TimeSeries, i, k int, t int64)
}

// write advances all series together, because Prometheus treats a sample as out of order if it is
// an hour older than the newest one of any series.
func (b backlog) write(ctx context.Context, clients []*client.Client) error {
	const samplesPerRequest, seriesPerRequest = 20, 1000
	all := slices.Clone(b.series)
	for first, n := 0, int(b.span/b.interval); first < n; first += samplesPerRequest {
		for i := range all {
			all[i].Samples, all[i].Histograms = all[i].Samples[:0], nil
			for k := first; k < min(first+samplesPerRequest, n); k++ {
				b.add(&all[i], i, k, b.end.Add(time.Duration(k+1-n)*b.interval).UnixMilli())
			}
		}
		for part := range slices.Chunk(all, seriesPerRequest) {
			if err := writeToAll(ctx, clients, part); err != nil {
				return err
			}
		}
	}
	return nil
}

func addFloat(s *prompb.TimeSeries, t int64, v int) {
	s.Samples = append(s.Samples, prompb.Sample{Timestamp: t, Value: float64(v)})
}

func writeToAll(ctx context.Context, clients []*client.Client, series []prompb.TimeSeries) error {
	body, err := client.Encode(series)
	if err != nil {
		return err
	}
	for _, c := range clients {
		resp, err := c.WriteBody(ctx, body)
		if err == nil {
			err = resp.Err()
		}
		if err != nil {
			return fmt.Errorf("write to %s: %w", c.URL, err)
		}
	}
	return nil
}

// settle waits until the servers have flushed and compacted what they are going to.
func settle(ctx context.Context, servers []*local.Server) error {
	ctx, cancel := context.WithTimeout(ctx, 5*readyTimeout)
	defer cancel()
	for _, s := range servers {
		if err := local.Poll(ctx, func(ctx context.Context) error { return checkFlushed(ctx, s) }); err != nil {
			return withLog(err, s)
		}
	}
	return waitIdle(ctx, servers)
}

func checkFlushed(ctx context.Context, s *local.Server) error {
	const maxHeadSpan = 3 * time.Hour
	c := s.Client()
	defer c.Close()
	// Only VictoriaMetrics has this call. It does not query buffered samples.
	if _, err := c.Post(ctx, "/internal/force_flush", nil); err == nil {
		return nil
	}
	m, err := c.Metrics(ctx)
	if err != nil {
		return err
	}
	const frozen = "deucalion_storage_frozen_memtables"
	_, isNode := m[frozen]
	headSpan := m.Sum("prometheus_tsdb_head_max_time_seconds") - m.Sum("prometheus_tsdb_head_min_time_seconds")
	if m.Sum(frozen) > 0 || !isNode && headSpan > maxHeadSpan.Seconds() {
		return errors.New("a flush is still due")
	}
	return nil
}
