// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package localdb

import (
	"context"
	"errors"
	"math"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// trimInterval limits how often samples are dropped, which encodes the open chunks again.
	trimInterval = 10 * time.Second
	// Most rules read usualKept, so a trim keeps that span at up to twice the usual memory.
	usualKept = 15 * time.Minute
	// countInterval limits how often the ended series are counted, which reads all series.
	countInterval = 30 * time.Second
	// churnSpan is what a trim keeps if ended series have to make space for new ones. The cluster
	// forgets an idle series after the same time.
	churnSpan = time.Hour
	// minEndedDivisor makes 1/minEndedDivisor the smallest share of ended series that is worth freeing.
	minEndedDivisor = 32
	// crowdedDivisor makes 1/crowdedDivisor of a limit the room below which ended series are freed.
	crowdedDivisor = 8
)

// NoteRefused records that the series ls has not fit, after its scrape or rule group had already added
// some. The others must not lose their samples to a job or target that exceeds its share.
func (db *DB) NoteRefused(ls labels.Labels, added int) {
	if db.opts.FSM.ExceedsFairShare(ls) {
		return
	}
	wanted := int64(added + 1)
	least := db.refused.Load()
	if least == 0 || wanted < least {
		db.refused.Store(wanted) // A lost update is repeated by the next scrape.
	}
}

// isCrowded reports whether new series are about to be refused.
func (db *DB) isCrowded() bool {
	isNear := func(used, limit int64) bool { return limit > 0 && used > limit-limit/crowdedDivisor }
	policy := db.opts.FSM.Memory()
	return isNear(policy.Used(memory.Series), policy.OverdraftAllowance(memory.Series)) ||
		isNear(db.NumSeries(), db.opts.FSM.SeriesLimit().Series)
}

// endedSeriesAreInTheWay reports whether freeing the ended series is worth a flush, or the old samples
// of all series if there can be no flush. If the ended series are few, the store is full of live
// series. If a refused write has wanted more, the write itself is too large. db.upkeep must be held.
func (db *DB) endedSeriesAreInTheWay() bool {
	if !db.opts.IsGrowing() || time.Since(db.countedAt) < countInterval {
		return false
	}
	wanted := db.refused.Swap(0)
	if db.isCrowded() {
		wanted = 1
	}
	if wanted == 0 {
		return false
	}
	db.countedAt = time.Now()
	t := db.parts.Load().active()
	span, countStale := churnSpan, false
	if t.isLogging.Load() {
		span, countStale = dbLookback, true
	}
	ended := countEnded(t, span, countStale)
	return ended >= t.numSeries.Load()/minEndedDivisor && ended >= wanted
}

// trim drops the oldest samples of the tables that cannot be flushed, if they need too much memory.
// hasEnded is the result of endedSeriesAreInTheWay. db.upkeep must be held.
func (db *DB) trim(ctx context.Context, hasEnded bool) (err error) {
	p := db.parts.Load()
	isFlushing := p.active().isLogging.Load() && len(p.frozen()) == 0
	bytes, maxBytes := p.sampleBytes(), db.keptBytes()
	if p.active().isLogging.Load() {
		maxBytes *= 2 // The frozen table may fit on the disk at the next attempt.
	}
	isDue := hasEnded || bytes > maxBytes && time.Since(db.trimmedAt) >= trimInterval
	oldest, newest := (&parts{tables: p.tables}).bounds()
	if isFlushing || !isDue || oldest > newest || !db.opts.IsGrowing() || ctx.Err() != nil {
		return nil
	}
	defer func() { db.trimmedAt = time.Now() }()
	newest = min(newest, time.Now().UnixMilli())
	span := time.Duration(newest-oldest) * time.Millisecond
	keep := spanToKeep(span, bytes, maxBytes)
	if hasEnded {
		keep = min(keep, churnSpan)
	}
	if !hasEnded && keep > span-span/crowdedDivisor {
		return nil // It would free too little for its cost.
	}
	floor, dropped := newest-keep.Milliseconds(), 0
	for _, t := range p.tables {
		n, trimErr := db.trimTable(ctx, t, floor)
		dropped, err = dropped+n, errors.Join(err, trimErr)
	}
	if dropped > 0 {
		db.opts.Dropped.Add(float64(dropped))
		db.opts.Logger.Warn("Dropped the oldest samples of island mode because they do not fit in memory; free disk space", "samples", dropped)
	}
	return err
}

func (db *DB) trimTable(ctx context.Context, t *table, floor int64) (dropped int, _ error) {
	// A sample that is committed meanwhile may be older, and then lowers the bound again.
	db.writing.Lock()
	t.RaiseMinTime(floor)
	db.writing.Unlock()
	dropped, err := db.remove(context.WithoutCancel(ctx), t, math.MinInt64, floor-1, AllSeries)
	empty := int64(t.CountEnded(math.MinInt64+1, false))
	if err == nil && empty > 0 && empty >= t.numSeries.Load()/minEndedDivisor && !t.isLogging.Load() {
		err = db.dropEmptySeries(t)
	}
	return dropped, err
}

// spanToKeep returns how much of their time span samples of the given size may keep.
func spanToKeep(span time.Duration, bytes, maxBytes int64) time.Duration {
	if bytes <= maxBytes {
		return span
	}
	const headroom = 0.75 // It spaces the trims.
	fits := time.Duration(headroom * float64(maxBytes) / float64(bytes) * float64(span))
	return max(fits, min(2*fits, usualKept), dbLookback)
}
