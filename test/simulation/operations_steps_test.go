// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/api/admin"
	"github.com/deucaliondb/deucalion/cluster/consistency"
	"github.com/deucaliondb/deucalion/cluster/imports"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/history/backup"
	"github.com/deucaliondb/deucalion/history/bucket"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// This file has the parts of the table in operations_test.go. Methods of trial prepare and check an
// operation, and methods of command run it.

var firstOldSeries = labels.MustNewMatcher(labels.MatchEqual, "series", oldSeries(0).Get("series"))

func (x *trial) storeLocally() { x.do(command.importBlocks) }

func (x *trial) storeInBucket() {
	for _, dir := range x.oldDirs {
		m, err := blocks.ReadMeta(dir)
		require.NoError(x, err)
		_, err = bucket.Upload(x.Context(), x.longTerm, dir, bucket.Meta{BlockMeta: m, Thanos: bucket.Thanos{Labels: x.externalLabels().Map()}}, m.MaxTime)
		require.NoError(x, err)
	}
	x.restart(4 * time.Hour) // Blocks are not adopted while their writer may be running.
	x.push(orders, []sample{{time.Now().UnixMilli(), 1}})
	x.adopt(shipper.AdoptRequest{})
	x.awaitCatalog("the old blocks", func(c bucket.Catalog) bool { return len(c.Blocks) >= x.blocks })
}

// storeAsPrometheus puts the old blocks into the data directory of the stopped victim.
func (x *trial) storeAsPrometheus() {
	x.victim.stop()
	for _, dir := range x.oldDirs {
		x.moveBlock(dir, x.victim.dir)
	}
}

// truncateLog writes until the imports have left the Raft logs.
func (x *trial) truncateLog() {
	for range 1500 {
		x.push(orders, []sample{{time.Now().UnixMilli(), 1}})
		time.Sleep(20 * time.Millisecond)
	}
}

func (x *trial) stopVictim() { x.victim.stop() }

func (x *trial) wipeVictim() {
	x.victim.stop()
	x.giveEmptyDisk(x.victim)
}

// corruptChunk damages the victim's newest old block, and stops the victim once it has noticed.
func (x *trial) corruptChunk() {
	p := x.victim.running.Load()
	newest := p.fsm.Storage().BlockMetas()[x.blocks-1]
	segments, err := filepath.Glob(filepath.Join(p.dir, "*", newest.ULID.String()+"*", "chunks", "000001"))
	require.NoError(x, err)
	require.NotEmpty(x, segments)
	f, err := os.OpenFile(segments[0], os.O_WRONLY, 0)
	require.NoError(x, err)
	_, err = f.WriteAt([]byte("corrupt"), 100)
	require.NoError(x, errors.Join(err, f.Close()))
	_, _ = p.dump(firstOldSeries) // The node finds the corruption when this read fails.
	x.do(func(c command) error {
		return c.await(func(p *process) error {
			return pendingIf(p.m.fatalError() == nil, "the node has not asked for a restart")
		})
	})
	x.victim.stop()
}

func (x *trial) takeBackup() { x.do(command.backUp) }

// passDay also restarts the node, so that the next backup is in another Raft term.
func (x *trial) passDay() {
	x.restart(day)
	x.push(orders, []sample{{time.Now().UnixMilli(), 1}})
}

func (x *trial) deleteOneSeries() { x.wipe(firstOldSeries) }

// deleteWithoutBucket stops the victim before it has applied a delete to the bucket.
func (x *trial) deleteWithoutBucket() {
	x.victim.running.Load().bucketDenied.Store(true)
	x.deleteOneSeries()
	x.victim.stop()
}

func (x *trial) shortenBucketRetention() {
	x.victim.stop()
	x.bucketRetention = 2 * day
}

func (x *trial) scheduleChecks() {
	x.digests = time.Minute
	x.stopAll()
}

// requireOld checks that the victim serves the old samples of the first and the last series.
func (x *trial) requireOld() {
	x.requireCount(0, x.blocks*oldSamples)
	x.requireCount(x.series-1, x.blocks*oldSamples)
}

func (x *trial) requireDeleted() {
	x.requireCount(0, 0)
	x.requireCount(x.series-1, x.blocks*oldSamples)
}

func (x *trial) requireCount(series, want int) {
	ls := oldSeries(series)
	p := x.victim.running.Load()
	got, err := samplesOf(x.Context(), p.longTerm.Queryable, 0, math.MaxInt64, labels.MustNewMatcher(labels.MatchEqual, "series", ls.Get("series")))
	require.NoError(x, err)
	require.Len(x, got[ls.String()], want, "samples of %s", ls)
}

func (x *trial) requireInstalled() {
	require.NotZero(x, x.victim.running.Load().metric("deucalion_raft_snapshot_installs_total"), "the node has not needed a snapshot")
	x.requireOld()
}

func (x *trial) requireRestorable() {
	x.newCluster()
	x.do(command.restore)
	x.requireOld()
}

func pendingIf(pending bool, format string, args ...any) error {
	if pending {
		return fmt.Errorf(format, args...)
	}
	return nil
}

func (c command) awaitReady() error {
	return c.await(func(p *process) error { return p.cluster.Ready() })
}

func (c command) idle() error {
	pause(c.ctx, time.Hour)
	return nil
}

func (c command) importBlocks() error {
	_, err := apiclient.Import(c.ctx, c.endpoint, c.oldDirs, apiclient.ImportOptions{Dedup: imports.DedupNever}, func(int64) {})
	return err
}

func (c command) awaitMigration() error {
	return c.await(func(p *process) error {
		stored := len(p.fsm.Storage().BlockMetas())
		_, warning := samplesOf(c.ctx, p.longTerm.Queryable, 0, math.MaxInt64, named(refunds)) // It reads no chunk.
		return errors.Join(warning, pendingIf(stored < c.blocks, "%d blocks are migrated", stored))
	})
}

func (c command) backups() *backup.Repository {
	return backup.NewRepository(c.open(c.repository), c.dir, c.logger)
}

func (c command) backUp() error {
	_, err := c.backups().Take(c.ctx, c.endpoint)
	return err
}

func (c command) verifyBackup() error {
	repo := c.backups()
	newest, err := repo.Select(c.ctx, backup.Selector{})
	if err != nil {
		return err
	}
	return repo.Verify(c.ctx, newest[0], noProgress)
}

func (c command) restore() error {
	r := backup.Restore{From: c.open(c.repository), To: c.endpoint, TempDir: c.dir, Logger: c.logger, Progress: noProgress}
	if c.longTerm != nil {
		r.LongTerm = c.open(c.longTerm)
	}
	return r.Run(c.ctx)
}

func (c command) digest() error {
	r, err := apiclient.PostForm[protocol.DigestReport](c.ctx, c.endpoint, "api/v1/admin/cluster/digest", nil)
	if err != nil {
		return err
	}
	return pendingIf(r.Result != consistency.Equal, "the result is %s: %+v", r.Result, r.Nodes)
}

func (c command) awaitScheduledCheck() error {
	if err := c.awaitReady(); err != nil {
		return err
	}
	return c.await(func(p *process) error {
		backlog := p.metric("deucalion_cluster_digest_backlog_seconds")
		return pendingIf(backlog > 0, "%.0f seconds of samples are unchecked", backlog)
	})
}

func (c command) previewDelete() error {
	r, err := apiclient.PostForm[admin.DryRunResult](c.ctx, c.endpoint, "api/v1/admin/tsdb/delete_series/preview", url.Values{"match[]": {"old"}})
	if err != nil {
		return err
	}
	return pendingIf(r.Series != int64(c.series), "the preview has %d series", r.Series)
}

// clean fails if the erasure is incomplete, which the server reports with a status of 200.
func (c command) clean() error {
	if err := c.awaitReady(); err != nil {
		return err
	}
	resp, err := apiclient.Do(c.ctx, c.endpoint, http.MethodPost, "api/v1/admin/tsdb/clean_tombstones", nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusNoContent {
		return apiclient.ResponseError(resp)
	}
	return nil
}

func (c command) snapshotAsXOR() error {
	_, err := apiclient.PostForm[struct{}](c.ctx, c.endpoint, "api/v1/admin/tsdb/snapshot", url.Values{"chunk_encoding": {"xor"}})
	return err
}

func (c command) awaitBucketDelete() error {
	return c.await(func(p *process) error {
		current, err := bucket.CatalogOf(p.fsm)
		if err != nil {
			return err
		}
		return pendingIf(len(current.Retired) < c.blocks, "%d blocks are rewritten", len(current.Retired))
	})
}

func (c command) awaitHiddenCount() error {
	return c.await(func(p *process) error {
		h := p.longTerm.Retention.HiddenSamples()
		if h == nil {
			return errors.New("no samples are hidden")
		}
		samples, _ := h.Total()
		return pendingIf(samples == 0 || h.Incomplete != "", "%d samples are counted: %s", samples, h.Incomplete)
	})
}
