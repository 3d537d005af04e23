// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/backup/schedule"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// backupReportTimeout limits each report to the cluster, including its retries.
const backupReportTimeout = 45 * time.Second

// backupReporter tells the cluster about one run of "deucalion backup".
type backupReporter struct {
	node   client.Endpoint
	logger *slog.Logger
	began  time.Time
	// turn identifies a scheduled run, and is empty for any other.
	turn         string
	stopRenewing func()
}

func newBackupReporter(node client.Endpoint, logger *slog.Logger) *backupReporter {
	return &backupReporter{node: node, logger: logger, began: time.Now(), stopRenewing: func() {}}
}

// begin asks for the turn. If it is granted, it is renewed until end is called.
func (r *backupReporter) begin(ctx context.Context) (*schedule.Turn, error) {
	r.turn = rand.Text()
	ask := func(ctx context.Context) (*schedule.Turn, error) {
		return reportBackup[schedule.Turn](ctx, r, "begin", url.Values{"turn": {r.turn}})
	}
	turn, err := ask(ctx)
	if err != nil || !turn.Granted {
		return turn, err
	}
	r.began = time.Now()
	ctx, cancel := context.WithCancel(progress.With(ctx, nil)) // A renewal is no progress.
	var renewer sync.WaitGroup
	renewer.Go(func() {
		for ticks := time.Tick(schedule.RenewTurnEvery); ; {
			select {
			case <-ctx.Done():
				return
			case <-ticks:
			}
			// The backup continues without its turn, because concurrent backups only waste work.
			if _, err := ask(ctx); err != nil && ctx.Err() == nil {
				r.logger.Warn("Failed to renew the turn of this backup; another machine may start one too", "err", err)
			}
		}
	})
	r.stopRenewing = func() {
		cancel()
		renewer.Wait()
	}
	return turn, nil
}

// progress records a preliminary backup, so that a long copy does not count as an overdue backup. The
// run keeps its turn.
func (r *backupReporter) progress(ctx context.Context, preliminary *backup.Backup) {
	form := url.Values{"name": {preliminary.Name()}, "cluster_id": {preliminary.ClusterID}, "duration": {time.Since(preliminary.Time).String()}}
	if _, err := reportBackup[struct{}](ctx, r, "end", form); err != nil {
		r.logger.Warn("The cluster's metrics do not show the preliminary backup", "err", err)
	}
	r.began = time.Now()
}

// end records the backup, which is nil after a failure, and releases the turn. It returns an error
// only for a scheduled backup, because the cluster would have that one taken again.
func (r *backupReporter) end(ctx context.Context, made *backup.Backup, pruningFailed bool) error {
	r.stopRenewing()
	form := url.Values{"turn": {r.turn}}
	if made != nil {
		form.Set("name", made.Name())
		form.Set("cluster_id", made.ClusterID)
		form.Set("duration", time.Since(r.began).String())
		form.Set("pruning_failed", strconv.FormatBool(pruningFailed))
	} else if r.turn == "" {
		return nil
	}
	_, err := reportBackup[struct{}](context.WithoutCancel(ctx), r, "end", form)
	switch {
	case err == nil, made == nil: // An unreleased turn expires.
	case r.turn != "":
		return fmt.Errorf("the backup is complete, but recording it in the cluster failed: %w", err)
	default:
		r.logger.Warn("The backup is complete, but the cluster's metrics do not show it", "err", err)
	}
	return nil
}

func reportBackup[T any](ctx context.Context, r *backupReporter, event string, form url.Values) (result *T, err error) {
	ctx, cancel := context.WithTimeout(ctx, backupReportTimeout)
	defer cancel()
	retrier := client.Retrier{Logger: r.logger}
	err = retrier.Do(ctx, func() error {
		result, err = client.PostForm[T](ctx, r.node, "api/v1/admin/backup/"+event, form)
		return err
	})
	return result, err
}

// openScheduledDestination is like openDestination, but rejects a directory that does not exist.
// Creating it would fill the local disk of a machine on which the share is not mounted.
func openScheduledDestination(location string) (objstore.Bucket, error) {
	info, err := statLocation("--to", location)
	if err == nil && info == nil {
		return nil, fmt.Errorf("--to: %s does not exist on this machine, and --if-due does not create it; mount the share, or create the directory on it", location)
	}
	return openDestination(location)
}

// warnIfScattered warns if the machines that take turns seem to write to different places.
func warnIfScattered(ctx context.Context, repo *backup.Repository, previous string, logger *slog.Logger) {
	if previous == "" {
		return
	}
	l, err := repo.List(ctx)
	if err != nil { // The backup reports it.
		return
	}
	if !slices.ContainsFunc(l.Backups, func(b *backup.Backup) bool { return b.Name() == previous }) {
		logger.Warn("The previous scheduled backup is not at this destination; unless --to has changed, check that all machines mount the same share", "name", previous)
	}
}
