// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/grafana/regexp"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/monitor/scrape"
	"github.com/deucaliondb/deucalion/storage"
)

// On several machines, the series of a localhost target get the name of their machine. Prometheus
// writes no stale markers when it stops, so queries would count both the old and the new series for
// the length of the lookback. This file ends each old series at the first sample of its successor,
// which leaves neither an overlap nor a gap.

const (
	// lookback is the default of --query.lookback-delta.
	lookback = 5 * time.Minute
	// markTimeout limits one search for renamed series, with the commit of their markers.
	markTimeout = time.Minute
	// markPauseFactor keeps the searches to a tenth of a core.
	markPauseFactor = 10
)

// staleMarker ends a series at a time.
type staleMarker struct {
	series labels.Labels
	t      int64
}

// endRenamedSeries ends the renamed series whose successors have been scraped, and continues in the
// background for as long as queries return the last samples of the write-ahead log.
func (mg *Migrator) endRenamedSeries(ctx context.Context) {
	wal := mg.state.Sources[walName]
	if wal == nil || wal.MinTime > wal.MaxTime {
		return
	}
	stopped := min(wal.MaxTime, time.Now().UnixMilli())
	mark := func(ctx context.Context) (pause time.Duration) {
		start := time.Now()
		err := mg.markRenamed(ctx, stopped)
		if err != nil && ctx.Err() == nil {
			mg.failures.Inc()
			mg.logger.Warn("Cannot write stale markers for the renamed series of localhost targets", "err", err)
			return retryInterval
		}
		return max(watchInterval, markPauseFactor*time.Since(start))
	}
	pause := mark(ctx)
	until := time.UnixMilli(stopped).Add(lookback)
	mg.opts.Cluster.Life.Go(func(ctx context.Context) {
		for ctx.Err() == nil && time.Now().Before(until) {
			timeutil.Sleep(ctx, pause)
			pause = mark(ctx)
		}
	})
}

// resumeRenamedSeries calls endRenamedSeries if a restart may have interrupted it.
func (mg *Migrator) resumeRenamedSeries(ctx context.Context) {
	wal := mg.state.Sources[walName]
	if wal != nil && wal.MigratedAt > time.Now().Add(-lookback).UnixMilli() {
		mg.endRenamedSeries(ctx)
	}
}

// markRenamed commits the stale markers that are due. stopped is the time of the last sample of
// Prometheus.
func (mg *Migrator) markRenamed(ctx context.Context, stopped int64) error {
	byNode, many := mg.opts.Cluster.Roster.Machines()
	if !many {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	// A machine is named after one of its nodes.
	machines := slices.Sorted(maps.Keys(byNode))
	q, err := mg.opts.FSM.Querier(stopped-lookback.Milliseconds(), stopped+lookback.Milliseconds())
	if err != nil {
		return err
	}
	markers, err := findRenamed(ctx, q, machines, stopped)
	err = errors.Join(err, q.Close())
	if err != nil || len(markers) == 0 {
		return err
	}
	b := mg.opts.FSM.NewBatch()
	defer b.Release()
	for _, m := range markers {
		b.Series(m.series)
		b.Add(storage.Sample{T: m.t, V: math.Float64frombits(value.StaleNaN)})
	}
	out, err := b.Commit(ctx, mg.opts.Cluster.Requests)
	if err != nil {
		return fmt.Errorf("commit %d markers: %w", len(markers), err)
	}
	if out.Floats > 0 {
		mg.logger.Info("Ended the series of localhost targets that now have the name of their machine", "series", out.Floats)
	}
	return nil
}

// findRenamed returns a marker for each series that has no sample after stopped, and whose successor
// has one.
func findRenamed(ctx context.Context, q promstorage.Querier, machines []string, stopped int64) ([]staleMarker, error) {
	starts, instances, err := findSuccessors(ctx, q, machines, stopped)
	if err != nil || len(starts) == 0 {
		return nil, err
	}
	all, _, err := q.LabelValues(ctx, model.InstanceLabel, nil)
	if err != nil {
		return nil, err
	}
	var candidates []string
	for _, instance := range append(slices.Clip(all), "") {
		if instances[scrape.InstanceWithoutMachine(instance, nil)] {
			candidates = append(candidates, regexp.QuoteMeta(instance))
		}
	}
	ofCandidates, err := labels.NewMatcher(labels.MatchRegexp, model.InstanceLabel, strings.Join(candidates, "|"))
	if err != nil || len(candidates) == 0 {
		return nil, err
	}
	var markers []staleMarker
	var it chunkenc.Iterator
	set := q.Select(ctx, false, nil, ofCandidates, scrape.Unnamed())
	for set.Next() {
		s := set.At()
		start, ok := starts[scrape.WithoutMachine(s.Labels(), nil).String()]
		if !ok {
			continue
		}
		it = s.Iterator(it)
		if isLeftOpen(it, stopped) {
			markers = append(markers, staleMarker{series: s.Labels().Copy(), t: start})
		}
		if it.Err() != nil {
			return nil, it.Err()
		}
	}
	return markers, set.Err()
}

// findSuccessors returns the time of the first sample after stopped of the series that name a machine.
// The keys of both maps lack that name, so the earliest machine counts.
func findSuccessors(
	ctx context.Context, q promstorage.Querier, machines []string, stopped int64,
) (starts map[string]int64, instances map[string]bool, err error) {
	starts = map[string]int64{}
	instances = map[string]bool{}
	var it chunkenc.Iterator
	for _, selector := range scrape.NamedSelectors(machines) {
		set := q.Select(ctx, false, nil, selector...)
		for set.Next() {
			it = set.At().Iterator(it)
			if it.Seek(stopped+1) == chunkenc.ValNone {
				err = errors.Join(err, it.Err())
				continue
			}
			ls := scrape.WithoutMachine(set.At().Labels(), machines)
			key := ls.String()
			earlier, ok := starts[key]
			if !ok || it.AtT() < earlier {
				starts[key] = it.AtT()
			}
			instances[strings.Clone(ls.Get(model.InstanceLabel))] = true
		}
		err = errors.Join(err, set.Err())
	}
	return starts, instances, err
}

// isLeftOpen reports whether the last sample of it is no stale marker, and is not after stopped.
func isLeftOpen(it chunkenc.Iterator, stopped int64) bool {
	open := false
	for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
		if it.AtT() > stopped {
			return false
		}
		if kind == chunkenc.ValFloat {
			_, v := it.At()
			open = !value.IsStaleNaN(v)
		} else {
			_, h := it.AtFloatHistogram(nil)
			open = !value.IsStaleNaN(h.Sum)
		}
	}
	return open
}
