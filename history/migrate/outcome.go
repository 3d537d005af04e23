// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"errors"
	"io/fs"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/storage"
)

// outcome summarizes whether the cluster has all samples of the directory.
type outcome struct {
	failed  int  // Sources that lack samples because of an error.
	expired bool // Whether more samples are older than the retention than is usual.
	// byPolicy is the number of samples that the retention policy removed on arrival.
	byPolicy uint64
	bucket   bool // The limiting retention is that of object storage.
}

// complete reports whether the cluster has all samples, so that the old files may be deleted.
func (o outcome) complete() bool { return o.failed == 0 && !o.expired && o.byPolicy == 0 }

// reportFailure logs that samples of a source are not in the cluster, with the remedy.
func (mg *Migrator) reportFailure(err error) {
	remedy := "repair or restore the files; the node tries again when they change, or at its next start"
	switch {
	case errors.Is(err, errPostponed):
		remedy = "remove the cause; the node continues with the other blocks, and tries again in " + model.Duration(postponeFor).String()
	case errors.Is(err, errNoMemory):
		remedy = mg.memoryRemedy()
	case errors.Is(err, imports.ErrNoBucket):
		remedy = "restart this node with the --objstore.config-file of the other nodes"
	case errors.Is(err, fs.ErrPermission):
		remedy = "make the files readable for the user of this node and restart it"
	case errors.Is(err, ErrCorruptWAL):
		remedy = "the readable samples were imported, and Prometheus would drop the rest too; if an intact copy of the directory exists, pass it to deucalion import"
	case errors.Is(err, storage.ErrInvalidHistogram):
		remedy = "a write would reject these histograms too, and the other samples were imported; move the old files out of the data directory"
	case errors.Is(err, errDeletesUnknown):
		remedy = "to import the samples anyway, run deucalion import on " + mg.opts.Dir + " and repeat your deletes; then delete the old files"
	case errors.Is(err, errMissing), errors.Is(err, errUnverified):
		remedy = "unless these samples were deleted on purpose, run deucalion import on " + mg.opts.Dir
	}
	mg.failures.Inc()
	mg.logger.Error("Failed to migrate part of the Prometheus data", "err", err, "remedy", remedy)
}

// reportOutcome logs whether the old files are still needed, unless the outcome is unchanged since
// the last call. It must only be called when no source is pending.
func (mg *Migrator) reportOutcome(d Directory) {
	limit, bucket := mg.retentionLimit()
	o := outcome{failed: len(d.Unreadable)}
	for _, s := range mg.state.Sources {
		o.byPolicy += s.ExpiredByPolicy
	}
	for _, name := range sources(d) {
		if mg.failed[name] {
			o.failed++
		}
	}
	var expired []string
	oldest := int64(math.MaxInt64)
	for _, e := range mg.findExpired(d) {
		expired, oldest = append(expired, e.source), min(oldest, e.from)
		if !e.usual {
			// Warn only once, rather than each time another block passes the retention.
			o.expired, o.bucket = true, bucket
		}
	}
	if mg.reported != nil && *mg.reported == o {
		return
	}
	mg.reported = &o
	mg.warnAboutSpace(d)
	if o.failed > 0 {
		mg.logger.Error("The migration from Prometheus is incomplete; keep the old files and see the errors above",
			"dir", mg.opts.Dir, "failed", o.failed)
	}
	onlyExpired := o.expired && o.failed == 0 && o.byPolicy == 0
	if onlyExpired && !o.bucket && mg.limitedByVolume(oldest) {
		// Keeping the old files in place would fill the disk, and a higher limit alone changes nothing.
		mg.logger.Warn("Migration from Prometheus is complete, except that the oldest samples do not fit on the volume and are left out",
			"dir", mg.opts.Dir, "from", time.UnixMilli(oldest).UTC(), "to", time.UnixMilli(max(limit, oldest)).UTC(),
			"remedy", "to keep these samples, enlarge the volume and raise --storage.tsdb.retention.size; otherwise delete the old files")
	} else if o.expired {
		flag := "--storage.tsdb.retention.time (or .size, or storage.tsdb.retention if the configuration sets it)"
		if o.bucket {
			flag = "--objstore.retention"
		}
		slices.Sort(expired)
		mg.logger.Warn("Prometheus samples older than the retention are left out; keep the old files if you need these samples",
			"dir", mg.opts.Dir, "from", time.UnixMilli(oldest).UTC(), "to", time.UnixMilli(max(limit, oldest)).UTC(),
			"sources", strings.Join(expired, ", "),
			"remedy", "raise "+flag+" on all nodes; the samples are then imported automatically")
	} else if len(expired) > 0 {
		mg.logger.Info("The oldest Prometheus samples have expired, which is usual because Prometheus deletes only whole blocks",
			"from", time.UnixMilli(oldest).UTC(), "to", time.UnixMilli(max(limit, oldest)).UTC())
	}
	if o.byPolicy > 0 {
		mg.logger.Warn("The retention policy has removed some of the Prometheus samples; keep the old files if you need these samples",
			"dir", mg.opts.Dir, "samples", o.byPolicy, "remedy", "change the policy, and run deucalion import on the directory")
	}
	if n := mg.state.deduplicated(); n > 0 {
		mg.logger.Warn("The cluster has another HA replica's samples of the same time, so the Prometheus data only filled their gaps",
			"dir", mg.opts.Dir, "left_out", n, "remedy", "if the servers were not replicas, run deucalion import --dedup=never on the directory")
	}
	if o.complete() {
		mg.logger.Info("Migration from Prometheus is complete. The old files are only needed to roll back to Prometheus; "+
			"delete them soon, because retention cannot free their disk space",
			"dir", mg.opts.Dir, "files", append([]string{"01*"}, headParts...))
	}
}

// limitedByVolume reports whether the retention time keeps the samples since oldest, and the size
// limit is as high as the volume allows.
func (mg *Migrator) limitedByVolume(oldest int64) bool {
	age, size := mg.opts.Cluster.Settings.RetentionLimits()
	withinTime := age == 0 || oldest >= time.Now().Add(-age).UnixMilli()
	return withinTime && mg.opts.Cluster.Settings.Volume().Caps(size)
}
