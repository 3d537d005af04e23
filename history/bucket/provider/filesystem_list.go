// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
)

// SupportedIterOptions implements objstore.Bucket.
func (*Filesystem) SupportedIterOptions() []objstore.IterOptionType {
	return []objstore.IterOptionType{objstore.Recursive, objstore.UpdatedAt}
}

// Iter implements objstore.Bucket.
func (b *Filesystem) Iter(ctx context.Context, dir string, f func(string) error, options ...objstore.IterOption) error {
	return b.IterWithAttributes(ctx, dir, func(a objstore.IterObjectAttributes) error { return f(a.Name) }, options...)
}

// IterWithAttributes implements objstore.Bucket. It omits temporary files and empty directories.
//
// An unreadable directory appears in a non-recursive listing of its parent, and listing the
// directory itself fails. It also fails a recursive listing, with one exception: a listing of the
// whole bucket skips directories outside blocks that this user may not read, such as lost+found.
func (b *Filesystem) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, options ...objstore.IterOption) error {
	if err := objstore.ValidateIterOptions(b.SupportedIterOptions(), options...); err != nil {
		return err
	}
	if dir = strings.Trim(dir, objstore.DirDelim); dir != "" {
		if _, err := b.path(ctx, dir); err != nil {
			return err
		}
	}
	l := listing{bucket: b, params: objstore.ApplyIterOptions(options...), wholeBucket: dir == "", visit: f, sizes: sizesOf(ctx)}
	return l.walk(ctx, dir)
}

// listing is one call of IterWithAttributes.
type listing struct {
	bucket      *Filesystem
	params      objstore.IterParams
	wholeBucket bool
	visit       func(objstore.IterObjectAttributes) error
	sizes       *Sizes
}

func (l listing) walk(ctx context.Context, dir string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	entries, err := os.ReadDir(filepath.Join(l.bucket.root, dir))
	if err != nil {
		err = l.bucket.classify(err)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) && l.wholeBucket && isForeign(dir) {
			return nil
		}
		return err
	}
	slices.SortFunc(entries, func(a, b fs.DirEntry) int { return strings.Compare(key(a), key(b)) })
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		switch {
		case !e.IsDir():
			err = l.file(name, e)
		case l.params.Recursive:
			err = l.walk(ctx, name)
		case mayHoldObjects(filepath.Join(l.bucket.root, name)):
			err = l.visit(objstore.IterObjectAttributes{Name: name + objstore.DirDelim})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (l listing) file(name string, e fs.DirEntry) error {
	if isTemporary(e) {
		// A killed upload whose object is never written again would otherwise stay for good.
		if l.sizes != nil && ownTempEnding.MatchString(name) && isAbandoned(e) {
			_ = os.Remove(filepath.Join(l.bucket.root, name)) // The bucket may be read-only.
		}
		return nil
	}
	attributes := objstore.IterObjectAttributes{Name: name}
	if l.params.LastModified || l.sizes != nil {
		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) { // Deleted since the directory was read.
			return nil
		}
		if err != nil {
			return err
		}
		attributes.SetLastModified(info.ModTime())
		if info.Mode().IsRegular() { // The size of a symbolic link is not that of its object.
			l.sizes.add(name, info.Size())
		}
	}
	return l.visit(attributes)
}

// key returns the name by which object stores sort an entry.
func key(e fs.DirEntry) string {
	if e.IsDir() {
		return e.Name() + objstore.DirDelim
	}
	return e.Name()
}

// isForeign reports whether dir is a subdirectory of the bucket that is not part of a block.
func isForeign(dir string) bool {
	return dir != "" && !slices.ContainsFunc(strings.Split(dir, objstore.DirDelim), func(part string) bool {
		_, err := ulid.ParseStrict(part)
		return err == nil
	})
}

// mayHoldObjects reports whether there is an object below dir, or an error hides whether there is.
func mayHoldObjects(dir string) bool {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !e.IsDir() && !isTemporary(e) }) ||
		slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.IsDir() && mayHoldObjects(filepath.Join(dir, e.Name())) })
}
