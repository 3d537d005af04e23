// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
)

func TestSelfContained(t *testing.T) {
	s, backups := newSource(t), objstore.NewInMemBucket()
	repo, withoutBucket := NewRepository(backups, "", quiet), source{s.fakeCluster, backups}
	var listed []bucket.Block
	serve := func(partition int, content samples) {
		listed, s.inBucket = append(listed, s.upload(partition, content, nil)), append(s.inBucket, content.write(t, partition))
		s.refer(listed...)
	}
	take := func(exports int) *Backup {
		t.Helper()
		s.exports = 0
		made, err := repo.TakeSelfContained(t.Context(), s.api, func(*Backup) {})
		require.NoError(t, err)
		require.Equal(t, exports, s.exports)
		_, err = repo.Prune(t.Context(), made, 1)
		require.NoError(t, err)
		require.NoError(t, verifyBackup(t, backups, made))
		require.Empty(t, verifiedGaps(t, backups, made, nil))
		require.Equal(t, 1+len(made.Blocks), topLevel(t, backups))
		return made
	}
	serve(0, samples{"a": {1}})
	serve(24, samples{"b": {2881}})
	s.Retention = &client.Retention{Bucket: true, UndoWindow: new(time.Duration)}

	// An interrupted run leaves its first block behind, and only a preliminary backup.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s.beforeExport = func(partition int) {
		if partition == 24 && ctx.Err() == nil {
			cancel()
			panic(http.ErrAbortHandler)
		}
	}
	_, err := repo.TakeSelfContained(ctx, s.api, func(*Backup) {})
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, []string{"preliminary"}, kindsIn(t, repo))

	take(1)
	edit(t, backups, blockObject(take(0), 0, "index"), truncate)
	take(1)
	serve(1, samples{"c": {121}})
	take(1)
	withoutBucket.requireRestored(samples{"a": {1}, "b": {2881}, "c": {121}}, Restore{})

	m := deleted("a", 90)
	m.Maxt = 5 * minute
	s.LongTerm.Deletes, s.inBucket = []bucket.Mask{m}, s.inBucket[1:]
	take(1)
	withoutBucket.requireRestored(samples{"b": {2881}, "c": {121}}, Restore{})
}
