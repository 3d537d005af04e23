// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"math"
	"time"
)

// expiredRange describes the samples of a source that are older than the retention.
type expiredRange struct {
	source   string
	from, to int64
	usual    bool // See isUsualExpiry.
}

// retentionLimit returns the time before which the cluster keeps no samples, and whether that is
// the retention of object storage.
func (mg *Migrator) retentionLimit() (limit int64, bucket bool) {
	r, settings := mg.opts.Imports.Retention(), mg.opts.FSM.Settings()
	// A bucket that only a minority of the nodes has does not receive the samples that expire
	// later.
	if settings.Bucket {
		return min(r.Expected, mg.bucketHorizon()), true
	}
	return r.Expected, false
}

// findExpired returns a range for each migrated source of d that has samples older than the
// retention.
func (mg *Migrator) findExpired(d Directory) (all []expiredRange) {
	limit, _ := mg.retentionLimit()
	now := time.Now().UnixMilli()
	blocksEnd := int64(math.MinInt64)
	for name, r := range mg.state.Sources {
		if name != walName && !r.Added && r.Verified {
			blocksEnd = max(blocksEnd, r.MaxTime)
		}
	}
	for _, name := range sources(d) {
		if mg.failed[name] || mg.isPending(name) {
			continue
		}
		r := mg.recordOf(name)
		keptFrom := max(limit, r.From)
		if r.MinTime <= r.MaxTime && r.MinTime < keptFrom {
			all = append(all, expiredRange{name, r.MinTime, min(keptFrom, r.MaxTime), isUsualExpiry(r, blocksEnd, now-keptFrom)})
		}
	}
	return all
}

// isUsualExpiry reports whether the expired samples of a source are those that a Prometheus with the
// cluster's retention would leave behind. Otherwise the cluster's retention is the shorter one, or
// the files were old when they were migrated. blocksEnd is the newest sample in the blocks of the
// directory. The result does not depend on the current time, so keeping the files causes no alert.
func isUsualExpiry(r record, blocksEnd, retention int64) bool {
	const (
		hour = int64(time.Hour / time.Millisecond)
		day  = 24 * hour
		// These are properties of Prometheus.
		minBlockSpan, maxBlockSpan, headSpan = 2 * hour, 31 * day, 3 * hour
	)
	if r.Added { // A backfill is meant to be imported as a whole.
		return r.MinTime >= r.MigratedAt-retention
	}
	// Prometheus measures its retention from the end of its newest block.
	toleratedPause := min(retention/10, day)
	reference := max(blocksEnd, r.MigratedAt-headSpan-toleratedPause)
	// It keeps a block until all of its samples have expired.
	blockSpan := min(max(retention/10, minBlockSpan), maxBlockSpan)
	return r.MinTime >= reference-retention-blockSpan
}
