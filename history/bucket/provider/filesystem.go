// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provider

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/thanos-io/objstore"
	"go.yaml.in/yaml/v2"
)

// Filesystem is a bucket in a directory, with one file per object. It replaces the FILESYSTEM
// provider of objstore, which has the same layout but never calls fsync, needs extended
// attributes, and cannot upload an object again after a crash during its upload.
//
// It is safe for concurrent use, also by several processes.
type Filesystem struct {
	directory string // absolute
	root      string // directory plus prefix
}

// NewFilesystem returns the bucket below prefix in directory. The first upload creates both.
func NewFilesystem(directory, prefix string) (*Filesystem, error) {
	if directory == "" {
		return nil, errors.New("missing directory for filesystem bucket")
	}
	directory, err := filepath.Abs(directory)
	if err != nil {
		return nil, err
	}
	return &Filesystem{directory: directory, root: filepath.Join(directory, prefix)}, nil
}

// FilesystemConfig is the "config" section of a Thanos configuration of type FILESYSTEM.
type FilesystemConfig struct {
	Directory string `yaml:"directory"`
}

// NewFilesystemFromConfig is NewFilesystem for a FilesystemConfig in YAML.
func NewFilesystemFromConfig(config []byte, prefix string) (*Filesystem, error) {
	var c FilesystemConfig
	if err := yaml.Unmarshal(config, &c); err != nil {
		return nil, err
	}
	return NewFilesystem(c.Directory, prefix)
}

// Directory returns the absolute path of the bucket, without the prefix.
func (b *Filesystem) Directory() string { return b.directory }

// Provider implements objstore.Bucket.
func (*Filesystem) Provider() objstore.ObjProvider { return objstore.FILESYSTEM }

// Name implements objstore.Bucket.
func (b *Filesystem) Name() string { return "fs: " + b.directory }

// Close implements objstore.Bucket.
func (*Filesystem) Close() error { return nil }

// IsObjNotFoundErr implements objstore.Bucket.
func (*Filesystem) IsObjNotFoundErr(err error) bool { return errors.Is(err, fs.ErrNotExist) }

// IsAccessDeniedErr implements objstore.Bucket.
func (*Filesystem) IsAccessDeniedErr(err error) bool { return errors.Is(err, fs.ErrPermission) }

// IsConditionNotMetErr implements objstore.Bucket.
func (*Filesystem) IsConditionNotMetErr(err error) bool { return errors.Is(err, errExists) }

// path returns the file of an object. It fails if ctx is done, because every operation starts here.
func (b *Filesystem) path(ctx context.Context, name string) (string, error) {
	file := filepath.Join(b.root, name)
	if rel, err := filepath.Rel(b.root, file); err != nil || rel == "." || !filepath.IsLocal(rel) {
		return "", fmt.Errorf("invalid object name %q", name)
	}
	return file, ctx.Err()
}

// classify returns fs.ErrNotExist if err means that an object is absent from a usable bucket, and
// a different error otherwise. A bucket that is unusable must not look empty.
func (b *Filesystem) classify(err error) error {
	if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return err
	}
	for dir := b.root; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		info, err := os.Stat(dir)
		switch {
		case err == nil && info.IsDir():
			return fs.ErrNotExist
		case err == nil:
			return fmt.Errorf("%s is not a directory", dir)
		case !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR):
			return err
		}
		if target, err := os.Readlink(dir); err == nil {
			return fmt.Errorf("%s is a symbolic link to %s, which does not exist; check that the volume is mounted", dir, target)
		}
	}
	return fs.ErrNotExist
}

// Attributes implements objstore.Bucket.
func (b *Filesystem) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	file, err := b.path(ctx, name)
	if err != nil {
		return objstore.ObjectAttributes{}, err
	}
	info, err := os.Stat(file)
	if err != nil {
		return objstore.ObjectAttributes{}, b.classify(err)
	}
	if info.IsDir() {
		return objstore.ObjectAttributes{}, fs.ErrNotExist
	}
	return objstore.ObjectAttributes{Size: info.Size(), LastModified: info.ModTime()}, nil
}

// Exists implements objstore.Bucket.
func (b *Filesystem) Exists(ctx context.Context, name string) (bool, error) {
	_, err := b.Attributes(ctx, name)
	if b.IsObjNotFoundErr(err) {
		return false, nil
	}
	return err == nil, err
}

// Get implements objstore.Bucket.
func (b *Filesystem) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.GetRange(ctx, name, 0, -1)
}

// GetRange implements objstore.Bucket. A length of -1 reads to the end of the object.
func (b *Filesystem) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	file, err := b.path(ctx, name)
	if err != nil {
		return nil, err
	}
	if off < 0 || length < -1 {
		return nil, fmt.Errorf("invalid range of %d bytes at offset %d", length, off)
	}
	f, err := os.Open(file)
	if err != nil {
		return nil, b.classify(err)
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	size := max(info.Size()-off, 0)
	if length != -1 {
		size = min(size, length)
	}
	return section{io.NewSectionReader(f, off, size), f}, nil
}

// section is a range of an open file.
type section struct {
	*io.SectionReader
	io.Closer
}

// ObjectSize implements objstore.ObjectSizer.
func (s section) ObjectSize() (int64, error) { return s.Size(), nil }
