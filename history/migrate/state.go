// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// migrations holds the state of each node's migration, by node ID.
var migrations = kv.BindJSONMap[state](kv.Migrations)

// state records how much of one node's directory the cluster has imported. Times are Unix
// milliseconds.
type state struct {
	// Blocks names the imported blocks in the state of an earlier release; see upgrade.
	Blocks []string `json:"blocks,omitempty"`
	// Head is the headFingerprint of the imported write-ahead log.
	Head string `json:"head,omitempty"`

	// Sources has a record for each block, by its name, and one for walName.
	Sources map[string]*record `json:"sources,omitempty"`
	// Horizon is the time before which the cluster kept no samples, as observed at ObservedAt. If a
	// later observation is lower, the retention was raised.
	Horizon    int64 `json:"horizon,omitempty"`
	ObservedAt int64 `json:"observed_at,omitempty"`
	// Index is the log index that this node had applied when it saved the state.
	Index uint64 `json:"index,omitempty"`
	// Missing has the time ranges in which the cluster lacks samples of the directory.
	Missing []missingRange `json:"missing,omitempty"`

	loweredAt uint64 // The log index of the latest lowering of the cutoff that is accounted for.
}

// record describes one source: a block or the write-ahead log.
type record struct {
	// MinTime and MaxTime are the timestamps of the first and last sample. If the source has no
	// samples, MinTime is greater than MaxTime.
	MinTime int64 `json:"min_time"`
	MaxTime int64 `json:"max_time"`
	// From is the time from which its samples were imported. Only older samples are ever imported
	// again.
	From int64 `json:"from"`
	// MigratedAt is the time of its first import. Releases up to 0.7.0 do not record it.
	MigratedAt int64 `json:"migrated_at,omitempty"`
	// DeletesAfter is the log index after which the cluster's deletes apply to the source. It is 0
	// unless the source is known to be newer than some of them.
	DeletesAfter uint64 `json:"deletes_after,omitempty"`
	// Added reports that the source is a block that appeared while the node was running.
	Added bool `json:"added,omitempty"`
	// Verified reports whether all of its samples since From were found in the cluster.
	Verified bool `json:"verified,omitempty"`
	// Deduplicated is the number of its samples that were left out in favor of another HA replica.
	Deduplicated uint64 `json:"deduplicated,omitempty"`
	// Invalid is the number of its histograms that were left out because a write would reject them.
	Invalid uint64 `json:"invalid,omitempty"`
	// ExpiredByPolicy is the number of its samples that the retention policy removed on arrival.
	ExpiredByPolicy uint64 `json:"expired_by_policy,omitempty"`
}

// hasGap reports whether the source has samples since horizon that have not been imported.
func (r *record) hasGap(horizon int64) bool {
	return max(horizon, r.MinTime) < r.From && horizon <= r.MaxTime
}

// hasGap reports whether any source has samples since horizon that have not been imported.
func (s *state) hasGap(horizon int64) bool {
	for _, r := range s.Sources {
		if r.hasGap(horizon) {
			return true
		}
	}
	return false
}

// observeHead removes the record of the write-ahead log if Prometheus has run on d since its import.
func (s *state) observeHead(d Directory) {
	if d.HasHead() && d.head != s.Head {
		delete(s.Sources, walName)
	}
}

// expire records that the retention may have dropped all samples before t.
func (s *state) expire(t int64) {
	for _, r := range s.Sources {
		r.From = max(r.From, t)
	}
}

// observe records the current horizon, and reports whether the state must be saved. saved is the
// horizon in the last saved state. A horizon that merely advances with the clock is only saved
// while it passes through the samples of the directory.
func (s *state) observe(horizon, now, saved int64) (changed bool) {
	previous, elapsed := s.Horizon, max(now-s.ObservedAt, 0)
	s.Horizon, s.ObservedAt = horizon, now
	if horizon < previous && horizon+horizonJitter.Milliseconds() < previous {
		// The horizon may have followed the clock for a while before it was lowered.
		s.expire(previous + elapsed)
		return true
	}
	if horizon < saved+horizonStep.Milliseconds() {
		return false
	}
	for _, r := range s.Sources {
		if r.MinTime < horizon && saved <= r.MaxTime {
			return true
		}
	}
	return false
}

const (
	// horizonJitter is the largest decrease of the horizon that is attributed to a clock
	// correction.
	horizonJitter = time.Minute
	// horizonStep is how far the horizon must advance before it is saved again. Each save costs a
	// log entry.
	horizonStep = 10 * time.Minute
)

// recordOf returns a copy of the record of a source, or its initial record if it has none yet.
func (mg *Migrator) recordOf(name string) record {
	if r := mg.state.Sources[name]; r != nil {
		return *r
	}
	r := record{From: math.MaxInt64}
	if s := mg.watcher.sources[name]; s != nil {
		r.Added, r.DeletesAfter = s.added, s.deletesAfter
	}
	return r
}

// load reads this node's state. A missing or undecodable state starts the migration from scratch.
func (mg *Migrator) load() {
	var err error
	if mg.state, _, err = migrations.Get(mg.opts.FSM, mg.opts.Cluster.ID()); err != nil {
		mg.logger.Warn("Cannot decode the recorded migration progress; starting over", "err", err)
	}
	if mg.state.ObservedAt == 0 {
		mg.state.Horizon = math.MinInt64
	}
	mg.savedHorizon = mg.state.Horizon
	mg.state.upgrade()
}

// save writes the state to the replicated key-value store. It retries until it succeeds or ctx is
// canceled.
func (mg *Migrator) save(ctx context.Context) {
	_ = mg.retry(ctx, "migration record", func() error {
		mg.state.Index, _ = mg.opts.FSM.Applied()
		var changes kv.Changes
		migrations.Set(&changes, mg.opts.Cluster.ID(), mg.state)
		if err := mg.opts.Cluster.Requests.Put(ctx, kv.Unfenced, changes); err != nil {
			return fmt.Errorf("record the progress of the migration: %w", err)
		}
		mg.savedHorizon, mg.unsaved = mg.state.Horizon, false
		return nil
	})
}
