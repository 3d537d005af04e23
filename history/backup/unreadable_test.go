// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// failReads makes b fail to return an object until it is replaced.
func failReads(b *spyBucket, object string, failure error) {
	b.hook = func(op, name string) error {
		switch {
		case name == object && (op == "put" || op == "delete"):
			b.hook = nil
		case name == object && op == "get":
			return failure
		}
		return nil
	}
}

var errSlowDown = errors.New("503 SlowDown")

func TestUnreadableBlockIsRepaired(t *testing.T) {
	for _, file := range []string{"index", "chunks/000001", metaFile} {
		for _, finder := range []string{"verify", "turn"} {
			t.Run(file+" "+finder, func(t *testing.T) {
				b, cluster := &spyBucket{Bucket: objstore.NewInMemBucket()}, newCluster(t, "a", "eu", "m0", "m1", "m2")
				synctest.Test(t, func(t *testing.T) {
					ctx, repo := t.Context(), NewRepository(b, t.TempDir(), quiet)
					made, err := repo.Take(ctx, cluster.inProcess())
					require.NoError(t, err)
					failReads(b, blockObject(made, 1, file), &fs.PathError{Op: "read", Path: "file", Err: syscall.EIO})
					if finder == "verify" {
						require.ErrorContains(t, repo.Verify(ctx, made, nil), "1 of 3 blocks are missing or corrupt")
					} else {
						time.Sleep(verifyPeriod)
					}
					_, err = repo.Take(ctx, cluster.inProcess())
					require.NoError(t, err)
					require.NoError(t, repo.Verify(ctx, made, nil))
				})
			})
		}
	}
}

func TestFailedDownloadsChangeNoBackup(t *testing.T) {
	for _, suffix := range []string{"/index", "/000001", "/" + metaFile} {
		stored, cluster := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
		synctest.Test(t, func(t *testing.T) {
			b := &spyBucket{Bucket: stored}
			ctx, repo := t.Context(), NewRepository(b, t.TempDir(), quiet)
			made, err := repo.Take(ctx, cluster.inProcess())
			require.NoError(t, err)
			before := stored.Objects()
			time.Sleep(verifyPeriod)
			b.hook = func(op, name string) error {
				if op == "get" && strings.HasSuffix(name, suffix) {
					return errSlowDown
				}
				return nil
			}
			err = repo.Verify(ctx, made, nil)
			require.ErrorIs(t, err, errSlowDown)
			require.NotErrorIs(t, err, bucket.ErrCorrupt)
			for range 2 {
				_, err = repo.Take(ctx, cluster.inProcess())
				require.ErrorIs(t, err, errSlowDown)
			}
			require.Equal(t, before, stored.Objects(), suffix)
		})
	}
}

// A fault that looks like corruption may end, and the repair may fail before it has a replacement.
func TestFailedRepairRemovesNothing(t *testing.T) {
	stored, cluster := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
	synctest.Test(t, func(t *testing.T) {
		b := &spyBucket{Bucket: stored}
		ctx, repo := t.Context(), NewRepository(b, t.TempDir(), quiet)
		made, err := repo.Take(ctx, cluster.inProcess())
		require.NoError(t, err)
		time.Sleep(verifyPeriod)
		b.hook = func(op, name string) error {
			if name == blockObject(made, 0, "index") && op != "stat" {
				return &fs.PathError{Op: op, Path: name, Err: syscall.EIO}
			}
			return nil
		}
		_, err = repo.Take(ctx, cluster.inProcess())
		require.ErrorIs(t, err, syscall.EIO)
		b.hook = nil
		require.NoError(t, repo.Verify(ctx, made, nil))

		// The checkpoint of the failed repair must not vouch for the block.
		edit(t, b, blockObject(made, 0, "index"), flipBit)
		_, err = repo.Take(ctx, cluster.inProcess())
		require.NoError(t, err)
		require.NoError(t, repo.Verify(ctx, made, nil))
		require.NotContains(t, stored.Objects(), blockObject(made, 0, suspectFile))
	})
}

// Without the previous manifest, a backup cannot tell whether pruning must spare that backup.
func TestBackupFailsWhileAManifestIsUnavailable(t *testing.T) {
	b, cluster := &spyBucket{Bucket: objstore.NewInMemBucket()}, newCluster(t, "a", "eu", "m0")
	failReads(b, manifestObject(cluster.backUp(b)), errSlowDown)
	synctest.Test(t, func(t *testing.T) {
		_, err := NewRepository(b, t.TempDir(), quiet).Take(t.Context(), cluster.inProcess())
		require.ErrorIs(t, err, errSlowDown)
	})
}

func TestUnavailableGarbageListIsKept(t *testing.T) {
	b, cluster := &spyBucket{Bucket: objstore.NewInMemBucket()}, newCluster(t, "a", "eu", "m0")
	made := cluster.backUp(b)
	synctest.Test(t, func(t *testing.T) {
		ctx, repo := t.Context(), NewRepository(b, t.TempDir(), quiet)
		require.NoError(t, repo.discard(ctx, made))
		failReads(b, folder+"/"+made.Name()+garbageSuffix, errSlowDown)
		require.ErrorIs(t, repo.collectGarbage(ctx), errSlowDown)
		b.hook = nil
		require.NoError(t, repo.collectGarbage(ctx))
		require.Zero(t, topLevel(t, b))
	})
}

// The blocks may be intact, so a restore must not write them off, nor a backup replace them.
func TestOutageAndPermissionsAreNoCorruption(t *testing.T) {
	for name, hook := range map[string]func(op, name string) error{
		"outage": func(string, string) error { return errors.New("connection refused") },
		"lost share": func(op, name string) error {
			return &fs.PathError{Op: op, Path: name, Err: syscall.EIO}
		},
		"permissions": func(op, name string) error {
			if op == "get" {
				return &fs.PathError{Op: "open", Path: name, Err: fs.ErrPermission}
			}
			return nil
		},
	} {
		b := &spyBucket{Bucket: objstore.NewInMemBucket()}
		made := newCluster(t, "a", "eu", "m0").backUp(b)
		b.hook = hook
		synctest.Test(t, func(t *testing.T) {
			err := NewRepository(b, t.TempDir(), quiet).Verify(t.Context(), made, nil)
			require.Error(t, err, name)
			require.NotContains(t, err.Error(), "missing or corrupt", name)
		})
	}
}
