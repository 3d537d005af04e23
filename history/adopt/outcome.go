// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package adopt

import (
	"errors"
	"io/fs"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/fsm/entry"
)

// outcome summarizes whether the cluster has all samples of the directory.
type outcome struct {
	failed  int  // Sources that lack samples because of an error.
	expired int  // Sources that have samples older than the retention.
	bucket  bool // The limiting retention is that of object storage.
}

// reportFailure logs that samples of a source are not in the cluster, with the remedy.
func (a *Migrator) reportFailure(err error) {
	remedy := "repair or restore the files and restart this node"
	switch {
	case errors.Is(err, imports.ErrNoBucket):
		remedy = "restart this node with the --objstore.config-file of the other nodes"
	case errors.Is(err, fs.ErrPermission):
		remedy = "make the files readable for the user of this node and restart it"
	case errors.Is(err, ErrCorruptWAL):
		remedy = "the readable samples were imported, and Prometheus would drop the rest too; if an intact copy of the directory exists, pass it to deucalion import"
	case errors.Is(err, errMissing), errors.Is(err, errUnverified):
		remedy = "unless these samples were deleted on purpose, run deucalion import on " + a.opts.Dir
	}
	a.failures.Inc()
	a.logger.Error("Failed to migrate part of the Prometheus data", "err", err, "remedy", remedy)
}

// reportOutcome logs whether the old files are still needed, unless the outcome is unchanged since
// the last call. It must only be called when no source is pending.
func (a *Migrator) reportOutcome(d Directory) {
	r, settings := a.opts.Imports.Retention(), a.opts.FSM.Settings()
	o := outcome{failed: len(d.Unreadable)}
	limit := r.Expected
	// A bucket that only a minority of the nodes has does not receive the samples that expire later.
	if settings.Bucket || r.Uploads && settings.MinVersion < entry.LevelOwnership {
		o.bucket, limit = true, min(limit, a.bucketHorizon())
	}
	var expired []string
	oldest := int64(math.MaxInt64)
	for _, name := range sources(d) {
		if s := a.state.Sources[name]; a.failed[name] {
			o.failed++
		} else if s.MinTime < max(limit, s.From) && s.MinTime <= s.MaxTime {
			expired, oldest = append(expired, name), min(oldest, s.MinTime)
		}
	}
	o.expired = len(expired)
	a.incomplete.WithLabelValues("error").Set(float64(o.failed))
	a.incomplete.WithLabelValues("retention").Set(float64(o.expired))
	// Warn only once, rather than each time another block passes the retention.
	if o.expired = min(o.expired, 1); o.expired == 0 {
		o.bucket = false
	}
	if a.reported != nil && *a.reported == o {
		return
	}
	a.reported = &o
	if o.failed > 0 {
		a.logger.Error("The migration from Prometheus is incomplete; keep the old files and see the errors above",
			"dir", a.opts.Dir, "failed", o.failed)
	}
	if o.expired > 0 {
		flag := "--storage.tsdb.retention.time (or .size)"
		if o.bucket {
			flag = "--objstore.retention"
		}
		slices.Sort(expired)
		a.logger.Warn("Prometheus samples older than the retention are left out; keep the old files if you need these samples",
			"dir", a.opts.Dir, "from", time.UnixMilli(oldest).UTC(), "to", time.UnixMilli(max(limit, oldest)).UTC(),
			"sources", strings.Join(expired, ", "),
			"remedy", "raise "+flag+" on all nodes; the samples are then imported automatically")
	}
	if o.failed == 0 && o.expired == 0 {
		a.logger.Info("Migration from Prometheus is complete. The old files are only needed to roll back to Prometheus; delete them when you like",
			"dir", a.opts.Dir, "files", append([]string{"01*"}, headParts...))
	}
}
