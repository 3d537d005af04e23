// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"log/slog"

	"github.com/thanos-io/objstore"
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
