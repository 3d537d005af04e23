// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"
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

func TestUnreadableBlockIsRepaired(t *testing.T) {
	for storage, failure := range map[string]error{
		"btrfs":          &fs.PathError{Op: "read", Path: "file", Err: syscall.EIO},
		"object storage": errors.New("500 Internal Server Error"),
	} {
		for _, file := range []string{"index", "chunks/000001", metaFile} {
			for _, finder := range []string{"verify", "turn"} {
				t.Run(storage+" "+file+" "+finder, func(t *testing.T) {
					b, cluster := &spyBucket{Bucket: objstore.NewInMemBucket()}, newCluster(t, "a", "eu", "m0", "m1", "m2")
					synctest.Test(t, func(t *testing.T) {
						ctx, repo := t.Context(), NewRepository(b, t.TempDir(), quiet)
						made, err := repo.Take(ctx, cluster.inProcess())
						require.NoError(t, err)
						failReads(b, blockObject(made, 1, file), failure)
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
}

// The blocks may be intact, so a restore must not write them off, nor a backup replace them.
func TestOutageAndPermissionsAreNoCorruption(t *testing.T) {
	for name, hook := range map[string]func(op, name string) error{
		"outage": func(string, string) error { return errors.New("connection refused") },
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
