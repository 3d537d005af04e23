// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
)

const unreadableMark = "its mark could not be read"

// Mark marks a block for deletion. The grace period counts from since.
//
// Deprecated: Use WriteMark, which can record a proof.
func Mark(ctx context.Context, b objstore.Bucket, id ulid.ULID, since time.Time, why string) error {
	return WriteMark(ctx, b, DeletionMark{ID: id, Details: why, DeletionTime: since.Unix()})
}

// WasEmptied reports whether a block was marked because all its samples were deleted.
//
// Deprecated: Use ReadMark.
func WasEmptied(ctx context.Context, b objstore.BucketReader, id ulid.ULID) (bool, error) {
	m, err := ReadMark(ctx, b, id)
	return m != nil && m.Details == Emptied, err
}

// Sweep deletes the blocks that were marked before a time. It leaves blocks without a meta.json
// alone, because their other objects may be the only copy of the samples.
//
// Deprecated: A mark alone does not prove that a block can be deleted. Use ReadMark and Delete.
func (c *Contents) Sweep(ctx context.Context, b objstore.Bucket, before time.Time) (deleted int, err error) {
	for _, m := range c.Marked {
		mark, err := ReadMark(ctx, b, m.ULID)
		switch {
		case mark == nil:
		case !mark.Valid():
			err = Mark(ctx, b, m.ULID, time.Now(), unreadableMark)
		case time.Unix(mark.DeletionTime, 0).Before(before):
			if err = Delete(ctx, b, m.ULID, mark.Details == Emptied); err == nil {
				deleted++
			}
		}
		if err != nil {
			return deleted, err
		}
	}
	return deleted, nil
}

// Size returns the number of bytes that Upload stores for the block in dir, excluding meta.json.
//
// Deprecated: Use Meta.Describe and Meta.Bytes.
func Size(dir string) (n int64, err error) {
	files, err := dataFiles(dir)
	for _, name := range files {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			return 0, err
		}
		n += info.Size()
	}
	return n, err
}

// Later is the former name of [LazyBucket].
//
// Deprecated: Use LazyBucket.
type Later = LazyBucket

// OpenLater is the former name of [OpenLazy].
//
// Deprecated: Use OpenLazy.
func OpenLater(open func() (objstore.Bucket, error)) *LazyBucket { return OpenLazy(open) }

// WithoutCopies is the former name of [WithoutCompacted].
//
// Deprecated: Use WithoutCompacted.
func WithoutCopies(all []*Meta) (out []*Meta) { return WithoutCompacted(all) }

// Patient is the former name of [TimeoutBucket].
//
// Deprecated: Use TimeoutBucket.
type Patient = TimeoutBucket
