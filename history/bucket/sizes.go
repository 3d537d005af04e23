// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"strings"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket/provider"
)

// unknownSize is the size of an object in a listing that has no sizes.
const unknownSize = -1

// ListSizes returns the size of every object below dir, by its full name. A bucket from Open or
// OpenPath answers with one request for about a thousand objects, through any wrappers. Any other
// bucket is asked for each size.
func ListSizes(ctx context.Context, b objstore.BucketReader, dir string) (map[string]int64, error) {
	sizes, err := listSizes(ctx, b, dir)
	if err != nil {
		return nil, err
	}
	for name, size := range sizes {
		if size != unknownSize {
			continue
		}
		a, err := b.Attributes(ctx, name)
		switch {
		case err == nil:
			sizes[name] = a.Size
		case b.IsObjNotFoundErr(err):
			delete(sizes, name)
		default:
			return nil, err
		}
	}
	return sizes, nil
}

// listSizes is like ListSizes, but only lists. Sizes may be unknownSize.
func listSizes(ctx context.Context, b objstore.BucketReader, dir string) (map[string]int64, error) {
	if dir != "" {
		dir = strings.TrimSuffix(dir, objstore.DirDelim) + objstore.DirDelim
	}
	ctx, listed := provider.CollectSizes(ctx)
	sizes := map[string]int64{}
	err := b.Iter(ctx, dir, func(name string) error {
		size, ok := listed.Lookup(strings.TrimPrefix(name, dir))
		if !ok {
			size = unknownSize
		}
		sizes[name] = size
		return nil
	}, objstore.WithRecursiveIter())
	return sizes, err
}
