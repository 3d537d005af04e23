// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"log/slog"
	"net/url"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/client"
)

const folder = "backup"

// Repository holds the backups of one or more clusters.
type Repository struct {
	// objects is restricted to folder, so that nothing else in the bucket can be changed.
	objects objstore.Bucket
	// root is the whole location, which may also be long-term storage. It is only read.
	root    objstore.Bucket
	tempDir string
	logger  *slog.Logger
}

// NewRepository returns the repository in a bucket. Blocks are staged in tempDir, or in the
// system's temporary directory if tempDir is empty.
func NewRepository(b objstore.Bucket, tempDir string, logger *slog.Logger) *Repository {
	logger = cmp.Or(logger, slog.Default())
	root := retryingBucket{b, logger}
	return &Repository{objects: objstore.NewPrefixedBucket(root, folder), root: root, tempDir: tempDir, logger: logger}
}

// Take is shorthand for [Repository.Take].
func Take(ctx context.Context, to objstore.Bucket, base *url.URL, logger *slog.Logger) (*Backup, error) {
	return NewRepository(to, "", logger).Take(ctx, base)
}

// Verify checks the named backup, or the newest one if name is empty. Without a name it fails if
// the bucket has backups of several clusters. See also [Repository.VerifyReferences].
func Verify(ctx context.Context, in objstore.Bucket, name string, progress func(total int64) client.Progress) (*Backup, error) {
	r := NewRepository(in, "", slog.Default())
	newest, err := r.Select(ctx, Selector{Name: name})
	if err != nil {
		return nil, err
	}
	if len(newest) > 1 {
		return nil, errAmbiguous(newest)
	}
	if err := r.Verify(ctx, newest[0], progress); err != nil {
		return nil, err
	}
	return readManifest(ctx, r.objects, newest[0].Name())
}

// Latest returns the named backup, or the newest one of any cluster if name is empty. It returns
// nil if there are no backups. The bucket must be rooted at the backup/ folder.
func Latest(ctx context.Context, in objstore.BucketReader, name string) (*Backup, error) {
	all, err := listNames(ctx, in, manifestSuffix)
	if err != nil || name == "" && len(all) == 0 {
		return nil, err
	}
	if name == "" {
		name = all[len(all)-1]
	}
	if name, err = resolveName(all, name); err != nil {
		return nil, err
	}
	return readManifest(ctx, in, name)
}

// Prune applies [Repository.Prune] to the cluster that has the newest backup.
//
// Deprecated: In a shared repository that may be another cluster. Use [Repository.Prune].
func Prune(ctx context.Context, in objstore.Bucket, keep int) error {
	r := NewRepository(in, "", slog.Default())
	newest, err := Latest(ctx, r.objects, "")
	if err != nil || newest == nil {
		return err
	}
	_, err = r.Prune(ctx, newest, keep)
	return err
}
