// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package history

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"golang.org/x/sync/errgroup"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

const (
	// window is the time range of a block. It matches the blocks that a cluster uploads, and those
	// that Thanos Compact produces after a few days.
	window = 48 * time.Hour
	// modes is the number of series per metric and instance, and metrics is the number of metrics.
	modes   = 4
	metrics = 10
)

// fill creates a bucket in dir, which must not exist, with a year of blocks up to end.
func fill(ctx context.Context, dir string, o Options, end time.Time) error {
	tmp := dir + ".tmp"
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	b, err := bucket.OpenPath(tmp)
	if err != nil {
		return err
	}
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(runtime.GOMAXPROCS(0))
	for to := end; to.After(end.Add(-year)); to = to.Add(-window) {
		work.Go(func() (err error) {
			one, err := os.MkdirTemp(o.Dir, "block-")
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, os.RemoveAll(one)) }()
			m := tsdb.BlockMeta{MinTime: to.Add(-window).UnixMilli(), MaxTime: to.UnixMilli()}
			if m, err = blocks.Write(ctx, one, m, func() storage.SeriesSet { return allSeries(o, m.MinTime, m.MaxTime) }); err != nil {
				return err
			}
			_, err = bucket.Upload(ctx, b, one, bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: map[string]string{"cluster": cluster}}}, m.MaxTime)
			return err
		})
	}
	if err := work.Wait(); err != nil {
		return err
	}
	return os.Rename(tmp, dir)
}

// allSeries returns the generated series for the time range [mint, maxt).
func allSeries(o Options, mint, maxt int64) storage.SeriesSet {
	s := &set{at: -1}
	names := metrics
	if o.oneMetric {
		names = 1
	}
	for n := range o.Series {
		s.list = append(s.list, &counter{
			labels: labels.FromStrings(
				"__name__", fmt.Sprintf("requests_%d_total", n/modes%names),
				"instance", fmt.Sprintf("10.0.0.%d:9100", n/modes/names),
				"job", "node",
				"mode", fmt.Sprint(n%modes),
			),
			n: uint64(n), interval: o.Interval.Milliseconds(), mint: mint, maxt: maxt,
		})
	}
	slices.SortFunc(s.list, func(a, b *counter) int { return labels.Compare(a.labels, b.labels) })
	return s
}

type set struct {
	storage.SeriesSet
	list []*counter
	at   int
}

func (s *set) Next() bool         { s.at++; return s.at < len(s.list) }
func (s *set) At() storage.Series { return s.list[s.at] }
func (*set) Err() error           { return nil }

// counter is a counter series with varying increments and occasional scrape jitter. Each value is a
// deterministic function of the timestamp.
type counter struct {
	labels               labels.Labels
	n                    uint64
	interval, mint, maxt int64
}

func (c *counter) Labels() labels.Labels { return c.labels }

func (c *counter) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	offset := int64(c.n*7919) % c.interval
	return &samples{of: c, t: c.mint + offset - c.interval}
}

type samples struct {
	chunkenc.Iterator
	of *counter
	t  int64
}

func (s *samples) Next() chunkenc.ValueType {
	if s.t += s.of.interval; s.t >= s.of.maxt {
		return chunkenc.ValNone
	}
	return chunkenc.ValFloat
}

func (s *samples) At() (int64, float64) {
	k := uint64(s.t / s.of.interval)
	random := (k + s.of.n*1_000_003) * 0x9E3779B97F4A7C15 >> 32
	t := s.t
	if random%10 == 0 {
		t = min(t+int64(random>>8%3), s.of.maxt-1)
	}
	return t, float64(k*40 + random>>27)
}

func (s *samples) AtT() int64 {
	t, _ := s.At()
	return t
}
func (*samples) AtST() int64 { return 0 }
func (*samples) Err() error  { return nil }
