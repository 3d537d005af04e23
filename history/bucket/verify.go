// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package bucket

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// ErrCorrupt is wrapped by errors about an object that is missing or has the wrong size or
// checksum.
var ErrCorrupt = errors.New("corrupt block")

const hashSHA256 = "SHA256"

// Check returns an error unless every object of the block exists and has its recorded size.
func Check(ctx context.Context, b objstore.BucketReader, m *Meta) error {
	files := m.dataFiles()
	if len(files) == 0 { // Thanos before 0.17 recorded no files.
		files = []File{{Path: IndexFile}, {Path: SegmentFile(1)}}
	}
	return checkFiles(ctx, b, m.ULID, files)
}

// CheckSizes is Check for the result of Meta.Sizes. It does not need meta.json.
func CheckSizes(ctx context.Context, b objstore.BucketReader, id ulid.ULID, sizes []int64) error {
	files := []File{{Path: IndexFile}, {Path: SegmentFile(1)}}
	for n := 2; n < len(sizes); n++ {
		files = append(files, File{Path: SegmentFile(n)})
	}
	for n, size := range sizes {
		files[n].Size = size
	}
	return checkFiles(ctx, b, id, files)
}

// checkFiles takes the sizes from one listing. It asks for an object that looks wrong there, because
// a listing may be stale.
func checkFiles(ctx context.Context, b objstore.BucketReader, id ulid.ULID, files []File) error {
	listed, err := listSizes(ctx, b, id.String())
	if err != nil {
		return err
	}
	for _, f := range files {
		name := path.Join(id.String(), f.Path)
		size := listed[name]
		if size > 0 && (f.Size == 0 || size == f.Size) {
			continue
		}
		a, err := b.Attributes(ctx, name)
		switch {
		case err != nil && b.IsObjNotFoundErr(err):
			return fmt.Errorf("%w: %s is missing", ErrCorrupt, name)
		case err != nil:
			return err
		case a.Size == 0 || f.Size != 0 && a.Size != f.Size:
			return fmt.Errorf("%w: %s has %d bytes, expected %d", ErrCorrupt, name, a.Size, f.Size)
		}
	}
	return nil
}

// HasChecksums reports whether meta.json records a checksum for every object.
func (m *Meta) HasChecksums() bool {
	files := m.dataFiles()
	return len(files) > 0 && !slices.ContainsFunc(files, func(f File) bool { return f.Hash.Func != hashSHA256 })
}

// Verify reads every object of the block and compares it with its checksum. For a block without
// checksums it is the same as Check.
func Verify(ctx context.Context, b objstore.BucketReader, m *Meta) error {
	if !m.HasChecksums() {
		return Check(ctx, b, m)
	}
	for _, f := range m.dataFiles() {
		if err := verifyFile(ctx, b, m.ULID, f); err != nil {
			return err
		}
	}
	return nil
}

func verifyFile(ctx context.Context, b objstore.BucketReader, id ulid.ULID, want File) error {
	name := path.Join(id.String(), want.Path)
	r, err := b.Get(ctx, name)
	if err != nil && b.IsObjNotFoundErr(err) {
		return fmt.Errorf("%w: %s is missing", ErrCorrupt, name)
	}
	if err != nil {
		return err
	}
	defer r.Close()
	have, err := measure(ctx, want.Path, r)
	switch {
	case err != nil:
		return fmt.Errorf("read %s: %w", name, err)
	case have.Size != want.Size:
		return fmt.Errorf("%w: %s has %d bytes, expected %d", ErrCorrupt, name, have.Size, want.Size)
	case have.Hash != want.Hash:
		return fmt.Errorf("%w: %s does not match its SHA-256 checksum", ErrCorrupt, name)
	}
	return nil
}

// measure returns the size and checksum of the content of r.
func measure(ctx context.Context, name string, r io.Reader) (File, error) {
	h := sha256.New()
	n, err := io.Copy(h, progress.Reader(ctx, r))
	return File{Path: name, Size: n, Hash: Hash{hashSHA256, hex.EncodeToString(h.Sum(nil))}}, err
}

// dataFiles returns the recorded files other than meta.json, which cannot hold its own checksum.
func (m *Meta) dataFiles() []File {
	return slices.DeleteFunc(slices.Clone(m.Thanos.Files), func(f File) bool { return f.Path == metaFile })
}
