// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"context"
	"path"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
)

// Delete removes the objects of a block. The caller must have established that the block is no
// longer needed. With keepMark the deletion mark stays.
func Delete(ctx context.Context, b objstore.Bucket, id ulid.ULID, keepMark bool) error {
	if keepMark {
		return clean(ctx, b, id.String(), File{Path: deletionMark})
	}
	return clean(ctx, b, id.String())
}

// clean deletes the objects of a block, except for the given files. It deletes meta.json first and
// the deletion mark last, and stops at the first error, so that a partial deletion never looks like
// a complete block.
func clean(ctx context.Context, b objstore.Bucket, id string, except ...File) error {
	names, err := objects(ctx, b, id)
	if err != nil {
		return err
	}
	rank := map[string]int{path.Join(id, metaFile): -1, path.Join(id, deletionMark): 1}
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(rank[a], rank[b]) })
	for _, name := range names {
		if slices.ContainsFunc(except, func(f File) bool { return name == path.Join(id, f.Path) }) {
			continue
		}
		if err := b.Delete(ctx, name); err != nil && !b.IsObjNotFoundErr(err) {
			return err
		}
	}
	return nil
}

// Remove deletes the blocks for which old returns true, including partial ones.
func Remove(ctx context.Context, b objstore.Bucket, old func(ulid.ULID) bool) error {
	all, err := IDs(ctx, b)
	for _, id := range all {
		if err == nil && old(id) {
			err = Delete(ctx, b, id, false)
		}
	}
	return err
}
