// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"encoding/json"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/snapshot"
	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

func TestBackupRepairsBlocks(t *testing.T) {
	for name, c := range map[string]struct {
		file string
		edit func(string) string // If nil, the object is removed.
	}{
		"lost meta":       {"meta.json", nil},
		"lost index":      {"index", nil},
		"lost chunks":     {"chunks/000001", nil},
		"truncated meta":  {"meta.json", truncate},
		"truncated index": {"index", truncate},
		"empty chunks":    {"chunks/000001", func(string) string { return "" }},
		"flipped index":   {"index", flipBit},
		"flipped chunks":  {"chunks/000001", flipBit},
		"wrong version":   {"meta.json", func(s string) string { return strings.Replace(s, `"version": 1`, `"version": 0`, 1) }},
		"wrong time":      {"meta.json", func(s string) string { return strings.Replace(s, `"minTime": 0`, `"minTime": 5`, 1) }},
	} {
		t.Run(name, func(t *testing.T) {
			b, cluster := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0", "m1")
			first := cluster.backUp(b)
			for _, changed := range []bool{false, true} {
				if object := blockObject(first, 0, c.file); c.edit == nil {
					require.NoError(t, b.Delete(t.Context(), object))
				} else {
					edit(t, b, object, c.edit)
				}
				require.ErrorIs(t, verifyBackup(t, b, first), bucket.ErrCorrupt)
				if changed {
					cluster.set(0, "m0")
				}
				cluster.exports = 0
				require.NoError(t, verifyBackup(t, b, cluster.backUp(b)))
				require.NoError(t, verifyBackup(t, b, first))
				require.Equal(t, 1, cluster.exports, "the intact block must not be exported again")
			}
		})
	}
}

func TestBackupFailsIfABlockIsRemovedDuringBackup(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
	first := c.backUp(b)
	c.set(1, "m1")
	c.beforeExport = func(int) { _ = b.Delete(t.Context(), blockObject(first, 0, "index")) }
	_, err := takeBackup(t.Context(), b, c.api, quiet)
	require.ErrorIs(t, err, bucket.ErrCorrupt)
	l, err := NewRepository(b, "", quiet).List(t.Context())
	require.NoError(t, err)
	require.Len(t, l.Backups, 1, "the failed backup must not become the newest")

	c.beforeExport = nil
	c.set(1, "other")
	c.backUpAndPrune(b, 1)
	require.Equal(t, 3, topLevel(t, b), "expected one manifest and two blocks, without the block of the failed backup")
}

// hookBucket calls a function after each upload.
type hookBucket struct {
	objstore.Bucket
	uploaded func(object string)
}

func (b hookBucket) Upload(ctx context.Context, object string, r io.Reader, options ...objstore.ObjectUploadOption) error {
	defer b.uploaded(object)
	return b.Bucket.Upload(ctx, object, r, options...)
}

func TestConcurrentBackupsOfOneCluster(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
	made := c.backUp(hookBucket{b, func(object string) {
		switch {
		case strings.HasSuffix(object, "/meta.json"): // A concurrent backup uploads the same block.
			edit(t, b, object, func(s string) string { return s + "\n" })
		case strings.HasSuffix(object, manifestSuffix): // The concurrent backup finishes first.
			c.backUpAndPrune(b, 1)
		}
	}})
	require.NoError(t, verifyBackup(t, b, made))
}

func TestBackupFailsIfTheStorageCorruptsUploads(t *testing.T) {
	for _, suffix := range []string{"/index", "/000001", manifestSuffix} {
		b := objstore.NewInMemBucket()
		_, err := takeBackup(t.Context(), hookBucket{b, func(object string) {
			if strings.HasSuffix(object, suffix) && !strings.HasSuffix(object, "/meta.json") {
				edit(t, b, object, flipBit)
			}
		}}, newCluster(t, "a", "eu", "m0").api, quiet)
		require.Error(t, err, suffix)
		err = verifyNamed(t, b, "")
		require.ErrorIs(t, err, errNoBackup)
	}
}

// After a disk rollback the log reuses indexes, so "unchanged since index N" proves nothing.
func TestBackupAfterRollback(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "lost")
	before := c.backUp(b)
	c.Index, c.Terms = 1, append(c.Terms, snapshot.Term{Index: 2, Term: 2})
	c.set(0, "new")
	after := c.backUpAndPrune(b, 1)
	require.Equal(t, before.Index, after.Index)
	require.NotEqual(t, before.Blocks, after.Blocks)
	require.NoError(t, verifyBackup(t, b, before), "the earlier backup has the only copy of the lost samples and must be kept")
}

func TestBackupAfterTheFirstTerm(t *testing.T) {
	for secondTerm, exports := range map[uint64]int{3: 1, 2: 2} { // The latter has rolled back index 2.
		b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
		c.Terms, c.Retention = nil, &client.Retention{Longest: time.Hour}
		c.backUp(b)
		c.Index, c.Terms = 3, snapshot.Terms{{Index: secondTerm, Term: 2}}
		c.backUp(b)
		require.Equal(t, exports, c.exports)
	}
}

// Earlier releases wrote plain timestamps as names, and no terms, retention or checksums.
func TestBackupOfEarlierRelease(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0", "m1")
	old := c.backUp(b)
	require.NoError(t, b.Delete(t.Context(), manifestObject(old)))
	old.name, old.Terms, old.Retention, old.Time = "", nil, nil, ulid.Time(1e12)
	text, err := json.Marshal(old)
	require.NoError(t, err)
	put(t, b, "backup/20010909T014640Z.json", string(text))
	for i := range old.Blocks {
		edit(t, b, blockObject(old, i, "meta.json"), func(s string) string { return strings.ReplaceAll(s, `"hash"`, `"ignored"`) })
	}
	require.NoError(t, verifyBackup(t, b, old))

	edit(t, b, blockObject(old, 0, "chunks/000001"), flipBit)
	require.ErrorIs(t, verifyBackup(t, b, old), bucket.ErrCorrupt)
	require.Equal(t, old.Blocks, c.backUp(b).Blocks)
	require.NoError(t, verifyBackup(t, b, old))

	c.backUpAndPrune(b, 1)
	require.Equal(t, 3, topLevel(t, b))
}

func TestManifestCorruption(t *testing.T) {
	for name, f := range map[string]func(string) string{
		"truncated":     truncate,
		"empty object":  func(string) string { return "{}" },
		"changed digit": func(s string) string { return strings.Replace(s, `"min_time":0`, `"min_time":1`, 1) },
		"newer format":  func(s string) string { return strings.Replace(s, `"version":1`, `"version":2`, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
			first := c.backUp(b)
			edit(t, b, manifestObject(first), f)
			require.ErrorContains(t, verifyBackup(t, b, first), "read manifest of backup "+first.Name())
			require.NoError(t, verifyBackup(t, b, c.backUp(b)))
		})
	}
}

func TestPolicyChangesDuringBackup(t *testing.T) {
	b, c := objstore.NewInMemBucket(), newCluster(t, "a", "eu", "m0")
	mistake := expiry.Policy{{Retention: time.Hour, Cutoff: 5}}
	c.beforeExport = func(int) { c.RetentionPolicy = mistake }
	c.backUp(b)
	c.RetentionPolicy, c.beforeExport = nil, nil
	c.backUp(b)
	require.Equal(t, 2, c.exports, "a block that was exported under a reverted policy must not be reused")

	c.RetentionPolicy, c.beforeExport = mistake, func(int) { c.RetentionPolicy = nil }
	_, err := takeBackup(t.Context(), objstore.NewInMemBucket(), c.api, quiet)
	require.ErrorContains(t, err, "policy changed")
}
