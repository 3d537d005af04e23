// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
)

func TestPruneTouchesOnlyOwnBackups(t *testing.T) {
	for name, c := range map[string]struct {
		otherID, otherLabel, ownID, ownLabel string
		inherits                             bool
	}{
		"other labels":       {"a", "eu", "b", "us", false},
		"replacement":        {"a", "eu", "b", "eu", false},
		"no labels":          {"a", "", "b", "", false},
		"relabeled clone":    {"a", "eu", "a", "trial", false},
		"recovered":          {"a", "eu", "a-01", "eu", true},
		"replaced by others": {"a-01", "eu", "a", "eu", false},
	} {
		t.Run(name, func(t *testing.T) {
			b := objstore.NewInMemBucket()
			theirs := newCluster(t, c.otherID, c.otherLabel, "shared", "theirs").backUp(b)
			own := newCluster(t, c.ownID, c.ownLabel, "shared")
			first := own.backUp(b)
			own.set(0, "second")
			second := own.backUpAndPrune(b, 2)
			own.set(0, "third")
			third := own.backUpAndPrune(b, 2)

			require.ErrorContains(t, verifyBackup(t, b, first), "there is no backup")
			require.NoError(t, verifyBackup(t, b, second))
			require.NoError(t, verifyBackup(t, b, third))
			if c.inherits {
				require.Equal(t, 4, topLevel(t, b))
				return
			}
			require.NoError(t, verifyBackup(t, b, theirs))
			require.Equal(t, 7, topLevel(t, b))
		})
	}
}

func TestPruneKeepsBackupsOfCloneWithSameLabels(t *testing.T) {
	b, original, clone := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0", "original"), newCluster(t, "a", "eu", "m0")
	clone.Terms = append(clone.Terms, snapshot.Term{Index: 3, Term: 2})
	clone.set(1, "clone")
	clone.set(2, "clone")
	theirs := original.backUp(b)
	clone.backUpAndPrune(b, 1)
	require.NoError(t, verifyBackup(t, b, theirs))
	require.ErrorContains(t, newCluster(t, "new", "eu").restore(b, Restore{}), "backups of 2 clusters")
}

func TestPruneRemovesOnlyDiscardedBlocks(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
	first := c.backUp(b)
	foreign := []string{
		first.Blocks[0].ULID.String() + "/index", "backup.json", "backups/x", "backup/notes.json",
		// This block may belong to a lost manifest.
		"backup/" + ulid.MustNew(1, nil).String() + "/index",
	}
	for _, object := range foreign {
		put(t, b, object, "x")
	}
	c.set(0, "m1")
	c.backUpAndPrune(b, 1)
	require.Subset(t, b.Objects(), foreign)
	require.NotContains(t, b.Objects(), blockObject(first, 0, "index"))
}

func TestPruneDuringAnotherBackup(t *testing.T) {
	b := objstore.NewInMemBucket()
	eu, us := newCluster(t, "a", "eu", "shared", "old"), newCluster(t, "b", "us", "shared", "us1", "us2")
	old := eu.backUp(b)
	eu.set(0, "new0")
	eu.set(1, "new1")
	newest := eu.backUp(b)
	us.beforeExport = func(partition int) {
		if partition == 2 {
			_, err := NewRepository(b, "", quiet).Prune(t.Context(), newest, 1)
			assert.NoError(t, err)
		}
	}
	require.NoError(t, verifyBackup(t, b, us.backUp(b)))
	require.NotContains(t, b.Objects(), blockObject(old, 1, "index"), "a running backup must not block the prune")
}

func TestPruneWithUnreadableManifest(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "shared")
	theirs := newCluster(t, "b", "us", "shared").backUp(b)
	c.backUp(b)
	edit(t, b, manifestObject(theirs), truncate)
	c.set(0, "new")
	c.backUpAndPrune(b, 1)
	require.Contains(t, b.Objects(), blockObject(theirs, 0, "index"))

	_, err := NewRepository(b, "", quiet).Delete(t.Context(), theirs.Name())
	require.NoError(t, err)
	require.Equal(t, 2, topLevel(t, b), "the postponed removal of blocks should have been completed")
}

// A backup with a wrong timestamp must neither displace later backups nor be restored in their
// place.
func TestBackupFromTheFuture(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "old")
	future := c.backUp(b)
	future.Time = future.Time.AddDate(1, 0, 0)
	require.NoError(t, NewRepository(b, "", quiet).writeManifest(t.Context(), future))
	c.set(0, "new")
	c.backUp(b)
	target := newCluster(t, "b", "eu")
	require.NoError(t, target.restore(b, Restore{}))
	require.Equal(t, "new", target.restored())
	require.NoError(t, verifyBackup(t, b, c.backUpAndPrune(b, 1)))
	require.Equal(t, 2, topLevel(t, b))
}

func TestLeases(t *testing.T) {
	id := ulid.MustNew(1, nil)
	block := "backup/" + id.String() + "/index"

	t.Run("blocks are kept until the backup is killed", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			b := objstore.NewInMemBucket()
			r := NewRepository(b, "", quiet)
			l, err := r.acquire(t.Context(), "x"+runningSuffix)
			require.NoError(t, err)
			require.NoError(t, l.protect(t.Context(), id))
			put(t, b, block, "x")
			time.Sleep(time.Hour)
			require.NoError(t, r.collectGarbage(t.Context()))
			require.Contains(t, b.Objects(), block)
			require.True(t, l.held())

			l.cancel()
			time.Sleep(leaseTTL + time.Second)
			require.False(t, l.held())
			require.NoError(t, r.collectGarbage(t.Context()))
			require.Empty(t, b.Objects())
		})
	})

	t.Run("a leased block that is not used is removed later", func(t *testing.T) {
		b := objstore.NewInMemBucket()
		r := NewRepository(b, "", quiet)
		put(t, b, block, "x")
		l, err := r.acquire(t.Context(), "x"+runningSuffix)
		require.NoError(t, err)
		require.NoError(t, l.protect(t.Context(), id))
		require.NoError(t, r.discard(t.Context(), &Backup{name: "base", Blocks: []Block{{ULID: id}}}))
		require.NoError(t, r.collectGarbage(t.Context()))
		require.Contains(t, b.Objects(), block)

		l.release(t.Context())
		require.NoError(t, r.collectGarbage(t.Context()))
		require.Empty(t, b.Objects())
	})

	t.Run("a backup waits for a prune", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := NewRepository(objstore.NewInMemBucket(), "", quiet)
			prune, err := r.acquire(t.Context(), "x"+pruningSuffix)
			require.NoError(t, err)
			l, err := r.acquire(t.Context(), "y"+runningSuffix)
			require.NoError(t, err)
			defer l.release(t.Context())
			require.ErrorContains(t, l.protect(t.Context(), id), "has been pruning for")

			prune.cancel()
			killed := time.Now()
			require.NoError(t, l.protect(t.Context(), id))
			require.InDelta(t, leaseTTL, time.Since(killed), float64(2*leaseRenewal))
		})
	})
}

// undeletable denies the deletion of the objects whose names contain one of the parts.
type undeletable struct {
	objstore.Bucket
	parts []string
}

func (undeletable) IsAccessDeniedErr(err error) bool { return errors.Is(err, fs.ErrPermission) }

func (u undeletable) Delete(ctx context.Context, name string) error {
	for _, part := range u.parts {
		if strings.Contains(name, part) {
			return fs.ErrPermission
		}
	}
	return u.Bucket.Delete(ctx, name)
}

func TestPruneContinuesAfterErrors(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
	stuck := c.backUp(b)
	var old []*Backup
	for _, metric := range []string{"m1", "m2", "m3", "m4", "m5", "m6"} {
		c.set(0, metric)
		old = append(old, c.backUp(b))
	}
	slices.SortFunc(old, func(x, y *Backup) int { return x.Blocks[0].ULID.Compare(y.Blocks[0].ULID) })
	denied := undeletable{b, []string{manifestObject(stuck)}}
	for _, x := range old[:5] {
		denied.parts = append(denied.parts, x.Blocks[0].ULID.String())
	}
	c.set(0, "new")
	newest := c.backUp(b)
	removed, err := NewRepository(denied, "", quiet).Prune(t.Context(), newest, 1)
	require.ErrorIs(t, err, fs.ErrPermission)
	require.Len(t, removed, len(old))
	require.NotContains(t, b.Objects(), blockObject(old[5], 0, "index"))
	require.NoError(t, verifyBackup(t, b, stuck))

	_, err = NewRepository(b, "", quiet).Prune(t.Context(), newest, 1)
	require.NoError(t, err)
	require.Equal(t, 2, topLevel(t, b), "the next prune removes the rest")
}
