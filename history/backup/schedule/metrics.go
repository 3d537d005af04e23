// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package schedule

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/deucaliondb/deucalion/fsm/kv"
)

// retryInterval is the pause after a failure to record the start of the schedule.
const retryInterval = 10 * time.Second

func (s *Schedule) registerMetrics() {
	gauge := func(name, help string, milliseconds func() int64) {
		promauto.With(s.opts.Registerer).NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help},
			func() float64 { return float64(milliseconds()) / 1000 })
	}
	gauge("deucalion_backup_interval_seconds",
		"Value of --backup.interval. 0 if the cluster takes no scheduled backups.", s.opts.Interval.Milliseconds)
	gauge("deucalion_backup_last_success_timestamp_seconds",
		"When the last verified backup of the cluster began, whether it was scheduled or not. 0 if there is none.", func() int64 {
			last, _, _ := lastBackup.Get(s.opts.State)
			return last.Start
		})
	gauge("deucalion_backup_scheduled_since_timestamp_seconds",
		"Since when this node has had --backup.interval, across restarts. 0 if it has none, or has not reached a leader since it got one.", func() int64 {
			since, _, _ := kv.BackupsScheduledSince.Get(s.opts.State, s.opts.NodeID)
			return since
		})
	promauto.With(s.opts.Registerer).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "deucalion_backup_pruning_failed",
		Help: "1 if the last scheduled backup could not remove all old backups and their blocks, and otherwise 0.",
	}, func() float64 {
		last, _, _ := lastScheduled.Get(s.opts.State)
		if last.PruningFailed {
			return 1
		}
		return 0
	})
}

// Run records since when this node has an interval, until ctx is done. The first backup is not overdue
// until an interval later, and a restart must not extend that time.
func (s *Schedule) Run(ctx context.Context) {
	for warned := false; ctx.Err() == nil; {
		changed := s.opts.State.Changed(kv.BackupsScheduledSince.Prefix())
		var retry <-chan time.Time
		if err := s.recordSince(ctx); err != nil && ctx.Err() == nil {
			retry = time.After(retryInterval)
			if !warned {
				s.opts.Logger.Info("Cannot record the backup schedule yet, will retry", "err", err)
			}
			warned = true
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-retry:
		}
	}
}

func (s *Schedule) recordSince(ctx context.Context) error {
	since := kv.BackupsScheduledSince.Key(s.opts.NodeID)
	isScheduled := s.opts.Interval > 0
	if since.Exists(s.opts.State) == isScheduled {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// After a start, the key may be in the part of the log that is yet to be applied.
	if err := s.catchUp(ctx); err != nil {
		return err
	}
	var changes kv.Changes
	if !isScheduled {
		since.Delete(&changes)
	} else if !since.Exists(s.opts.State) {
		since.Set(&changes, s.opts.Now().UnixMilli())
	}
	return s.opts.Cluster.Put(ctx, kv.Unfenced, changes)
}
