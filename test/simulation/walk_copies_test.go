// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"log/slog"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/backup"
	apiclient "github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/shipper"
)

// This file has the steps of TestRandomWalk that make copies of the samples, and that read them.

// walkSnapshot is a user snapshot, with the samples that it had when it was new.
type walkSnapshot struct {
	name    string
	samples points
}

func (s walkSnapshot) dirOn(m *machine) string { return filepath.Join(m.dir, "snapshots", s.name) }

func (r *walk) snapshot() bool {
	if r.corruption != nil {
		return false // The call needs every live node to read its blocks.
	}
	form := url.Values{"chunk_encoding": {pick(r.random, "", "", "xor")}}
	r.announce("snapshot with %s", form.Encode())
	var s walkSnapshot
	r.callOn(pick(r.random, r.fullyConnectedNodes()...), func(ctx context.Context, p *process) error {
		created, err := apiclient.PostForm[struct{ Name string }](ctx, p.endpoint(), "api/v1/admin/tsdb/snapshot", form)
		if err == nil {
			s.name = created.Name
		}
		return err
	})
	for _, p := range r.runningNodes() {
		got := r.readWithPrometheus(s.dirOn(p.m))
		require.NoError(r, r.model.check(got, r.localFrom), "the snapshot on %s", p.m.id)
		if s.samples == nil {
			s.samples = got
		}
		require.True(r, maps.Equal(s.samples, got), "the snapshot on %s differs from that on the first node", p.m.id)
	}
	r.snapshots = append(r.snapshots, s)
	r.removeSnapshots(1)
	return true
}

// removeSnapshots removes all but the newest snapshots. They share files with the live blocks, so
// it first checks that the steps in between have not changed them.
func (r *walk) removeSnapshots(keep int) {
	for ; len(r.snapshots) > keep; r.snapshots = r.snapshots[1:] {
		s := r.snapshots[0]
		for _, m := range r.machines {
			_, err := os.Stat(s.dirOn(m))
			if os.IsNotExist(err) {
				continue // The node was down, or has lost its disk.
			}
			require.True(r, maps.Equal(s.samples, r.readWithPrometheus(s.dirOn(m))), "the snapshot %s has changed on %s", s.name, m.id)
			require.NoError(r, os.RemoveAll(s.dirOn(m)))
		}
	}
}

// readWithPrometheus returns the samples that Prometheus serves if it is started on a copy of dir.
func (r *walk) readWithPrometheus(dir string) points {
	data := filepath.Join(r.dir, "prometheus")
	require.NoError(r, os.CopyFS(data, os.DirFS(dir)))
	defer os.RemoveAll(data)
	opts := tsdb.DefaultOptions()
	opts.RetentionDuration = 0
	opts.WALSegmentSize, opts.StripeSize = -1, 1 // Nothing is written.
	db, err := tsdb.Open(data, slog.New(slog.DiscardHandler), nil, opts, nil)
	require.NoError(r, err, dir)
	defer db.Close()
	got, err := readPoints(r.Context(), db)
	require.NoError(r, err, dir)
	return got
}

// walkBackup is what the model knows about a backup.
type walkBackup struct {
	certain, doubtful points
	// usableUntil is zero unless the backup refers to blocks in the bucket. Those blocks may be
	// gone after that time, or after a change of the retention.
	usableUntil time.Time
	settings    retentionSettings
}

func (r *walk) backUp() bool {
	selfContained := r.random.IntN(2) == 0
	r.announce("back up (self-contained: %t)", selfContained)
	r.backUpTo(r.repository, pick(r.random, r.runningNodes()...), selfContained)
	r.backup = &walkBackup{certain: r.model.certain(), doubtful: points{}, settings: r.model.settings}
	for p := range r.model.doubtful {
		r.backup.doubtful[p] = r.model.stored[p]
	}
	if r.bucket != nil && !selfContained {
		r.backup.usableUntil = time.Now().Add(undoWindow)
	}
	clear(r.model.restorable)
	return true
}

// restore restores the latest backup into the same cluster, to undo the deletes since.
func (r *walk) restore() bool {
	b := r.backup
	needsBucket := !b.usableUntil.IsZero()
	if needsBucket && (time.Now().After(b.usableUntil) || b.settings != r.model.settings) {
		return false
	}
	all := b.certain.sorted()
	if r.model.expired(point{clockSeries, all[len(all)-1].t}) {
		return false // A restore fails if all samples have expired.
	}
	r.announce("restore")
	x := backup.Restore{From: r.repository, IgnoreLaterDeletes: true}
	if r.bucket != nil {
		x.LongTerm = r.bucket.InMemBucket
	}
	r.restoreTo(pick(r.random, r.runningNodes()...), x)
	r.model.add(b.certain)
	for p, v := range b.doubtful {
		r.model.addDoubtful(p, v)
	}
	if r.bucket != nil { // Later samples return too if they were uploaded before their delete.
		for p, v := range r.model.restorable {
			r.model.addDoubtful(p, v)
		}
	}
	return true
}

// restoreIntoNewCluster continues the walk on empty machines, with the old bucket or an empty one.
func (r *walk) restoreIntoNewCluster() bool {
	r.removeSnapshots(0)
	r.checkEndpoint() // A backup has no backlog.
	r.backUp()
	old, next := r.bucket, r.bucket
	x := backup.Restore{From: r.repository}
	if old != nil {
		x.LongTerm = old.InMemBucket
		next = pick(r.random, old, newFlakyBucket(r.rng(5, r.nodeCount)))
	}
	keepsBucket := old != nil && next == old
	r.announce("restore into a new cluster (with the old bucket: %t)", keepsBucket)
	r.replaceCluster(3, r.flags(next), r.model.settings.policy)
	r.forwarding.term = 0
	r.restoreTo(pick(r.random, r.runningNodes()...), x)
	if keepsBucket {
		r.adopt(shipper.AdoptRequest{}) // Queries warn until the inherited deletes are confirmed.
	}
	r.model.endUndoWindow() // A backup has no hidden samples.
	r.check()
	r.repository = objstore.NewInMemBucket() // A restore would have to choose between two clusters.
	return r.backUp()
}
