// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"math"
	"path/filepath"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// The reasons why the cluster lacks samples of a source. They are stored, and are label values.
const (
	reasonPending   = "pending"
	reasonError     = "error"
	reasonRetention = "retention"
)

var reasons = []string{reasonPending, reasonError, reasonRetention}

// missingRange is a closed time range that contains all samples that are missing for one reason.
type missingRange struct {
	Reason string `json:"reason"`
	From   int64  `json:"from"`
	To     int64  `json:"to"`
}

// recordMissing updates the metric and the state with the samples of d that the cluster lacks. It
// saves the state if it has changed, so that the queries of all nodes warn about these samples.
func (mg *Migrator) recordMissing(ctx context.Context, d Directory) {
	bySource := mg.findMissing(d)
	var all []missingRange
	for _, reason := range reasons {
		hull, sources := missingRange{reason, math.MaxInt64, math.MinInt64}, 0
		for _, m := range bySource {
			if m.Reason == reason {
				hull.From, hull.To = min(hull.From, m.From), max(hull.To, m.To)
				sources++
			}
		}
		mg.incomplete.WithLabelValues(reason).Set(float64(sources))
		if sources > 0 {
			all = append(all, hull)
		}
	}
	if !slices.Equal(all, mg.state.Missing) {
		mg.state.Missing, mg.unsaved = all, true
	}
	if mg.unsaved {
		mg.save(ctx)
	}
}

// findMissing returns a range for each source of d that has samples that the cluster should have,
// but lacks.
func (mg *Migrator) findMissing(d Directory) (all []missingRange) {
	if d.empty() {
		return nil
	}
	for range d.Unreadable {
		all = append(all, missingRange{reasonError, math.MinInt64, mg.watcher.changedAt.UnixMilli()})
	}
	for _, name := range sources(d) {
		switch {
		case mg.failed[name]:
			all = append(all, mg.rangeOf(name, reasonError))
		case mg.isPending(name):
			all = append(all, mg.rangeOf(name, reasonPending))
		}
	}
	for _, e := range mg.findExpired(d) {
		if !e.usual {
			// The end follows the clock, and each new value costs a log entry.
			to := time.UnixMilli(e.to).Truncate(time.Hour).UnixMilli() - 1
			all = append(all, missingRange{reasonRetention, e.from, max(to, e.from)})
		}
	}
	return all
}

// rangeOf returns the time range of a source, as far as it is known without reading its samples.
func (mg *Migrator) rangeOf(name, reason string) missingRange {
	m := missingRange{reason, math.MinInt64, mg.watcher.changedAt.UnixMilli()}
	if name == walName {
		// The end stays open, because a corrupt log loses the samples after its record.
		r := mg.state.Sources[name]
		if r != nil && r.MinTime <= r.MaxTime {
			m.From = r.MinTime
		}
		return m
	}
	s := mg.watcher.sources[name]
	if s == nil {
		return m
	}
	if s.meta == nil {
		meta, err := blocks.ReadMeta(filepath.Join(mg.opts.Dir, name))
		if err != nil {
			return m // The import reports the error.
		}
		s.meta = &meta
	}
	return missingRange{reason, s.meta.MinTime, s.meta.MaxTime - 1}
}
