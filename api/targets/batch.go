// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package targets

import (
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/scrape"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// A batch takes a few milliseconds to encode.
const (
	maxBatchTargets  = 256
	maxBatchMetadata = 4096
)

// targetBatch presents some of a node's targets to Prometheus's handlers.
type targetBatch struct {
	v1.TargetRetriever
	active, dropped   map[string][]*scrape.Target
	droppedCounts     map[string]int
	targets, metadata int
}

// TargetsActive implements v1.TargetRetriever.
func (b *targetBatch) TargetsActive() map[string][]*scrape.Target { return b.active }

// TargetsDropped implements v1.TargetRetriever.
func (b *targetBatch) TargetsDropped() map[string][]*scrape.Target { return b.dropped }

// TargetsDroppedCounts implements v1.TargetRetriever. Only the first batch has the counts.
func (b *targetBatch) TargetsDroppedCounts() map[string]int { return b.droppedCounts }

func newBatch(source v1.TargetRetriever) *targetBatch {
	return &targetBatch{TargetRetriever: source, active: map[string][]*scrape.Target{}, dropped: map[string][]*scrape.Target{}}
}

// snapshot returns the targets that source has now.
func snapshot(source v1.TargetRetriever) *targetBatch {
	return &targetBatch{TargetRetriever: source, active: source.TargetsActive(), dropped: source.TargetsDropped(), droppedCounts: source.TargetsDroppedCounts()}
}

// batches is a list that is never empty.
type batches []*targetBatch

// next returns the batch for one more target.
func (all *batches) next() *targetBatch {
	last := (*all)[len(*all)-1]
	if last.targets >= maxBatchTargets || last.metadata >= maxBatchMetadata {
		last = newBatch(last.TargetRetriever)
		*all = append(*all, last)
	}
	last.targets++
	return last
}

// splitTargets returns the targets that f selects, in at least one batch.
func splitTargets(source v1.TargetRetriever, f targetFilter) []*targetBatch {
	all := batches{newBatch(source)}
	for pool, targets := range source.TargetsActive() {
		if !f.active || !f.hasPool(pool) {
			continue
		}
		for _, t := range targets {
			if f.hasHealth(t.Health()) {
				b := all.next()
				b.active[pool] = append(b.active[pool], t)
			}
		}
	}
	if !f.dropped {
		return all
	}
	all[0].droppedCounts = source.TargetsDroppedCounts()
	for pool, targets := range source.TargetsDropped() {
		if !f.hasPool(pool) {
			continue
		}
		for _, t := range targets {
			b := all.next()
			b.dropped[pool] = append(b.dropped[pool], t)
		}
	}
	return all
}

// splitMetadata returns the active targets that match the selector, in at least one batch.
// allMetrics says whether all metadata of a target will be listed, which makes the batches smaller.
func splitMetadata(source v1.TargetRetriever, selector labels.Selector, allMetrics bool) []*targetBatch {
	all := batches{newBatch(source)}
	builder := labels.NewBuilder(labels.EmptyLabels())
	for pool, targets := range source.TargetsActive() {
		for _, t := range targets {
			if len(selector) > 0 && !selector.Matches(t.Labels(builder)) {
				continue
			}
			b := all.next()
			b.active[pool] = append(b.active[pool], t)
			if allMetrics {
				b.metadata += t.LengthMetadata()
			}
		}
	}
	return all
}
