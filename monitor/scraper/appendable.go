// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scraper

import (
	"context"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// scrapeAppendable tags each scrape with its scrape slot, commits it through the queue, and lets
// Stop abort pending commits. The context of a scrape pool cannot do that, because it is canceled
// only after all appends have finished.
type scrapeAppendable struct {
	storage.AppendableV2
	observe func(context.Context, *scrape.Target) *meteredLoop // Called at the start of each scrape.
	queue   *commitQueue
	ctx     context.Context
	runID   uint64 // A random ID that differs between nodes and between restarts.
}

func (a scrapeAppendable) AppenderV2(ctx context.Context) storage.AppenderV2 {
	if t, ok := scrape.TargetFromContext(ctx); ok {
		if loop := a.observe(ctx, t); loop != nil {
			return meteredAppender{a.forTarget(t), loop}
		}
		return a.forTarget(t)
	}
	return a.AppendableV2.AppenderV2(a.ctx)
}

// forTarget returns the appender for one scrape of t.
func (a scrapeAppendable) forTarget(t *scrape.Target) storage.AppenderV2 {
	every, err := model.ParseDuration(t.GetValue(model.ScrapeIntervalLabel))
	if err != nil { // Prometheus does not scrape such a target anyway.
		return a.AppendableV2.AppenderV2(a.ctx)
	}
	slot := entry.ScrapeSlot{Target: slotTargetID(t), By: a.runID, Every: time.Duration(every).Milliseconds()}
	return a.queue.appender(appender.WithClaim(a.ctx, entry.WriteOptions{Slot: slot}), a.AppendableV2, slot.Target, time.Duration(every))
}

// slotTargetID returns the nonzero ID of a target in scrape slots. Targets that are scraped
// separately have different IDs. The ID must be the same on nodes of all versions.
func slotTargetID(t *scrape.Target) uint64 {
	h := xxhash.New()
	write := func(s string) { _, _ = h.WriteString(s + "\xff") } // Cannot fail.
	write(t.URL().String())
	t.LabelsRange(func(l labels.Label) { write(l.Name); write(l.Value) })
	return h.Sum64() | 1
}
