// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"context"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// maxPrimaryWait is how long a standby waits for another node's migration to make progress.
const maxPrimaryWait = time.Hour

// deduplicated returns the number of samples that were left out in favor of another HA replica.
func (s *state) deduplicated() (n uint64) {
	for _, r := range s.Sources {
		n += r.Deduplicated
	}
	return n
}

// standby reports whether the directory has turned out to be from a second HA replica.
func (s *state) standby() bool {
	for _, r := range s.Sources {
		if r.Deduplicated > 0 && !r.Added {
			return true
		}
	}
	return false
}

// dedupFor returns the deduplication for the source with the given name and time range.
func (s *state) dedupFor(name string, r record) imports.Dedup {
	if r.Added {
		return imports.DedupAuto // It may be a backfill, so it is treated as by deucalion import.
	}
	// Out-of-order and imported samples are in blocks that overlap the others of their own server.
	for other, x := range s.Sources {
		if other != name && x.MinTime <= r.MaxTime && r.MinTime <= x.MaxTime {
			return imports.DedupAuto
		}
	}
	if s.standby() {
		return imports.DedupAlways
	}
	return imports.DedupInterleaved
}

// awaitPrimary waits until the migrations that take precedence over this standby have finished.
// Existing samples win, so the replicas would otherwise alternate from block to block, and each
// switch would distort the rates of their own counters.
func (mg *Migrator) awaitPrimary(ctx context.Context) {
	self := mg.opts.Cluster.ID()
	var last protocol.MigrationProgress
	since := time.Now()
	for logged := false; ctx.Err() == nil; logged = true {
		var p protocol.MigrationProgress
		members := mg.opts.Cluster.Roster.Members()
		i := slices.IndexFunc(members, func(m cluster.Member) bool {
			p, _ = protocol.MigrationAttr.Get(m).LastKnown()
			return m.ID != self && mg.opts.Cluster.Roster.Alive(m.ID) && p.Done < p.Blocks && (!p.Standby || m.ID < self)
		})
		if i < 0 {
			return
		}
		if p != last {
			last, since = p, time.Now()
			progress.Tick(ctx) // Otherwise rules would stop waiting just before this node continues.
		}
		if time.Since(since) > maxPrimaryWait {
			mg.failures.Inc()
			mg.logger.Warn("The migration of another HA replica makes no progress; continuing without it", "node", members[i].ID)
			return
		}
		if !logged {
			mg.logger.Info("Waiting for the migration of another HA replica to finish", "node", members[i].ID)
		}
		timeutil.Sleep(ctx, watchInterval)
	}
}
