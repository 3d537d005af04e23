// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// localBlocks returns a source for the blocks in dirs. The import never modifies their files.
func (m *Importer) localBlocks(dirs []string) source {
	return source{trusted: true, stage: func(ctx context.Context, to string) (int, error) {
		for i, dir := range dirs {
			if err := m.linkBlock(ctx, dir, filepath.Join(to, strconv.Itoa(i))); err != nil {
				return 0, err
			}
		}
		return len(dirs), nil
	}}
}

// linkBlock calls linkOrCopy for each file of the block in the directory from.
func (m *Importer) linkBlock(ctx context.Context, from, to string) error {
	files, err := BlockFiles(from)
	if err != nil {
		return err
	}
	for _, file := range files {
		if err := errors.Join(m.linkOrCopy(filepath.Join(from, file), filepath.Join(to, file)), progress.Advance(ctx)); err != nil {
			return err
		}
	}
	return nil
}

// linkOrCopy creates the file to as a hard link to the file from. It copies the file if the kernel
// rejects the link, as it does across mounts and for files of other users.
func (m *Importer) linkOrCopy(from, to string) error {
	// A hard link to a symbolic link would leave the cluster's block dependent on the old file.
	from, err := filepath.EvalSymlinks(from)
	if err != nil {
		return err
	}
	if durable.Link(from, to) == nil {
		return nil
	}
	src, err := os.Open(from)
	if err != nil {
		return err
	}
	defer src.Close()
	info, err := src.Stat()
	if err != nil {
		return err
	}
	space, err := m.reserve(to, info.Size())
	if err != nil {
		return fmt.Errorf("copy %s: %w", from, err)
	}
	defer space.Release()
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	dst, err := durable.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(dst, src)
	return errors.Join(err, dst.Close())
}

// BlockFiles lists the files of the block in dir, relative to dir. It follows symbolic links, and
// omits files that are not part of a block.
func BlockFiles(dir string) (files []string, err error) {
	for _, pattern := range []string{"meta.json", "index", "tombstones", "chunks/[0-9][0-9][0-9][0-9][0-9][0-9]"} {
		names, err := fs.Glob(os.DirFS(dir), pattern)
		if err != nil {
			return nil, err
		}
		files = append(files, names...)
	}
	return files, nil
}
