// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
)

// Delete removes the objects of a block. The caller must have established that the block is no
// longer needed. With keepMark the deletion mark stays.
func Delete(ctx context.Context, b objstore.Bucket, id ulid.ULID, keepMark bool) error {
	if keepMark {
		return clean(ctx, b, id.String(), File{Path: deletionMark})
	}
	if err := clean(ctx, b, id.String()); err != nil {
		return err
	}
	if b.Provider() != objstore.AZURE {
		return nil
	}
	// With a hierarchical namespace, the empty directory would stay in every listing.
	return deleteIfExists(ctx, b, id.String())
}

// clean deletes the objects of a block, except for the given files. It deletes meta.json first and
// the deletion mark last, and stops at the first error, so that a partial deletion never looks like
// a complete block.
//
// With a hierarchical namespace, the listing includes directories, which can only be deleted once
// they are empty.
func clean(ctx context.Context, b objstore.Bucket, id string, except ...File) error {
	names, err := objects(ctx, b, id)
	if err != nil {
		return err
	}
	return deleteListed(ctx, b, id, names, except)
}

// deleteListed is clean for the given objects of the block.
func deleteListed(ctx context.Context, b objstore.Bucket, id string, names []string, except []File) error {
	rank := map[string]int{path.Join(id, metaFile): -1, path.Join(id, deletionMark): 1}
	depth := func(name string) int { return strings.Count(path.Clean(name), "/") }
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Or(rank[a]-rank[b], depth(b)-depth(a)) })
	for _, name := range names {
		isOrContains := func(f File) bool { return strings.HasPrefix(path.Join(id, f.Path)+"/", path.Clean(name)+"/") }
		if slices.ContainsFunc(except, isOrContains) {
			continue
		}
		if err := deleteIfExists(ctx, b, name); err != nil {
			return err
		}
	}
	return nil
}

func deleteIfExists(ctx context.Context, b objstore.Bucket, name string) error {
	if err := b.Delete(ctx, name); err != nil && !b.IsObjNotFoundErr(err) {
		return err
	}
	return nil
}

// maxRemoveFailures is the number of failures, other than denied access, after which Remove gives up.
// During an outage, every further block would wait for its own timeout.
const maxRemoveFailures = 3

// Remove deletes the blocks for which old returns true, including partial ones. It continues after a
// block that it cannot delete, and returns the first error.
func Remove(ctx context.Context, b objstore.Bucket, old func(ulid.ULID) bool) error {
	all, err := IDs(ctx, b)
	if err != nil {
		return err
	}
	var errs []error
	failures := 0
	for _, id := range all {
		if failures == maxRemoveFailures {
			break
		}
		if !old(id) {
			continue
		}
		if err := Delete(ctx, b, id, false); err != nil {
			errs = append(errs, err)
			if !b.IsAccessDeniedErr(err) {
				failures++
			}
		}
	}
	if len(errs) > 1 {
		return fmt.Errorf("%d blocks failed, the first with: %w", len(errs), errs[0])
	}
	return errors.Join(errs...)
}
