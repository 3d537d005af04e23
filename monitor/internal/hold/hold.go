// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package hold evaluates rules while pushed series lack their newest samples because of an outage
// (see package pushgap).
//
// A series is "behind" if it is pushed and a sample is overdue, or if it is a result that a held rule
// has not recorded. A rule that reads only such series is held as a whole. A rule that also reads
// others sees the series that are behind "frozen": moved forward in time, as they were when their
// last sample arrived. evaluate.go then decides which of its results stand.
package hold

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/internal/coordination/kv"
	"github.com/deucaliondb/deucalion/internal/query/selectopts"
	"github.com/deucaliondb/deucalion/internal/rules/pushgap"
)

// All durations and timestamps in this package are in milliseconds, unless their type says otherwise.
const (
	// sendDelay is how late a sender that has caught up may deliver a sample.
	sendDelay = 15_000
	// minSilence is how long before an outage a series without a stale marker must have fallen silent
	// to count as ended. It is PromQL's default lookback.
	minSilence = 5 * 60_000
	// defaultInterval is assumed for a series with fewer than two samples before the outage.
	defaultInterval = 60_000
	// heartbeatInterval is how long after the recorded start of an outage writes may have succeeded.
	heartbeatInterval = 5_000
)

// State is the part of *fsm.FSM that a Hold uses. The methods are documented there.
type State interface {
	kv.Reader
	storage.Queryable
	HasPushedSeries() bool
	NewestSample(labels.Labels) (t int64, pushed bool)
}

// Hold knows which series are behind after one outage. Safe for concurrent use.
type Hold struct {
	state State
	from  time.Time // Identifies the outage.

	// mu has an element while the fields below are in use. It is a channel because its holder reads
	// the storage, and simulated time stands still while a goroutine waits for a sync.Mutex.
	mu     chan struct{}
	pushed map[string]map[uint64]pushedSeries // By selector and label hash.
	rules  map[string]*ruleState              // By Rule.ID.
}

// pushedSeries describes a pushed series as it was when the outage began.
type pushedSeries struct {
	labels         labels.Labels
	last, interval int64
}

// New returns the Hold for the outage of a gap.
func New(state State, gap pushgap.Gap) *Hold {
	return &Hold{state: state, from: gap.From, mu: make(chan struct{}, 1), pushed: map[string]map[uint64]pushedSeries{}}
}

// Covers reports whether h was created for the outage of a gap. h may be nil.
func (h *Hold) Covers(gap pushgap.Gap) bool { return h != nil && h.from.Equal(gap.From) }

func (h *Hold) lock()   { h.mu <- struct{}{} }
func (h *Hold) unlock() { <-h.mu }

// pushedLocked returns the pushed series that a selector matched when the outage began. The result
// must not be changed.
func (h *Hold) pushedLocked(ctx context.Context, gap pushgap.Gap, selector labels.Selector) (_ map[uint64]pushedSeries, err error) {
	key := fmt.Sprint(selector)
	if found, ok := h.pushed[key]; ok {
		return found, nil
	}
	end := gap.From.UnixMilli() + heartbeatInterval
	q, err := h.state.Querier(gap.Horizon().UnixMilli(), end)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, q.Close()) }()
	found := map[uint64]pushedSeries{}
	var it chunkenc.Iterator
	set := q.Select(selectopts.WithoutLatestOnly(ctx), false, nil, selector...) // The interval needs two samples.
	for set.Next() {
		ls := set.At().Labels()
		if _, pushed := h.state.NewestSample(ls); !pushed {
			continue
		}
		it = set.At().Iterator(it)
		last, interval := lastSample(it, end)
		if it.Err() != nil {
			return nil, it.Err()
		}
		found[ls.Hash()] = pushedSeries{ls, last, interval}
	}
	if set.Err() == nil {
		h.pushed[key] = found
	}
	return found, set.Err()
}

// lastSample returns the last timestamp up to end, and the distance from the one before it. last is
// math.MinInt64 if the series has ended with a stale marker.
func lastSample(it chunkenc.Iterator, end int64) (last, interval int64) {
	last, interval = math.MinInt64, defaultInterval
	for kind := it.Next(); kind != chunkenc.ValNone && it.AtT() <= end; kind = it.Next() {
		if last != math.MinInt64 {
			interval = it.AtT() - last
		}
		last = it.AtT()
		if kind != chunkenc.ValFloat {
			continue
		}
		if _, v := it.At(); value.IsStaleNaN(v) {
			last = math.MinInt64
		}
	}
	return last, interval
}

// hadEnded reports whether the series had fallen silent before the time since.
func (s pushedSeries) hadEnded(since int64) bool {
	return s.last < since-max(minSilence, 2*s.interval)
}

// isBehind reports whether a pushed series lacks a sample that a query up to the time end needs.
func isBehind(gap pushgap.Gap, newest, interval, end int64) bool {
	overdue := end - newest - interval
	resumed := !gap.Ongoing() && newest >= gap.To.UnixMilli()
	return overdue > sendDelay || overdue > 0 && !resumed
}

// frozen holds the series of a selector that are behind, by label hash. The value is the time whose
// state stands in for the end of the selector's range.
type frozen map[uint64]int64

// behind returns the series that are behind for one selector of an evaluation at slot. known holds
// all series of the selector that were pushed when the outage began.
func (h *Hold) behind(
	ctx context.Context, gap pushgap.Gap, slot int64, hints *storage.SelectHints, selector labels.Selector,
) (_ frozen, known map[uint64]pushedSeries, err error) {
	out := frozen{}
	h.lock()
	if err = h.presumeHeldLocked(ctx, gap, selector); err == nil {
		h.addResultsLocked(out, gap, hints, selector)
		known, err = h.pushedLocked(ctx, gap, selector)
	}
	h.unlock()
	// A rule with an offset expects its samples that much later.
	since := gap.Since.UnixMilli() - (slot - hints.End)
	for hash, s := range known {
		newest, pushed := h.state.NewestSample(s.labels)
		newest = max(newest, s.last) // The series may have left the table.
		ended := s.hadEnded(since) && newest <= gap.From.UnixMilli()
		if pushed && !ended && isBehind(gap, newest, s.interval, hints.End) {
			out[hash] = max(since, newest)
		}
	}
	return out, known, err
}
