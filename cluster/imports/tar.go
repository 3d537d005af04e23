// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package imports

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/deucaliondb/deucalion/internal/progress"
)

// maxImportFiles limits the number of files in an import. Most are 512 MiB chunk segments.
const maxImportFiles = 1 << 16

// blockFile matches the paths that are allowed in a tar archive. The first group is the block's
// directory, which can have any name, and the second is the file within the block.
var blockFile = regexp.MustCompile(`^(.*/|)(meta\.json|index|tombstones|chunks/[0-9]{6})$`)

// unpack extracts the n blocks of a tar archive into the subdirectories 0 to n-1 of dir.
func (m *Importer) unpack(ctx context.Context, dir string, tarball io.Reader) (n int, err error) {
	blocks := map[string]int{}
	if tarball, err = maybeGunzip(progress.Reader(ctx, tarball)); err != nil {
		return 0, err
	}
	in := tar.NewReader(strictEOFReader{tarball})
	var received int64
	for files := 0; ; {
		h, err := in.Next()
		if err == io.EOF {
			break
		}
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return 0, errTarTruncated
		}
		if errors.Is(err, tar.ErrHeader) && files == 0 {
			return 0, fmt.Errorf("%w: input is not a tar or tar.gz archive", ErrRejected)
		}
		if err := errors.Join(err, ctx.Err()); err != nil {
			return 0, fmt.Errorf("%w: read tar: %w", ErrRejected, err)
		}
		if h.Typeflag == tar.TypeDir {
			continue
		}
		name := path.Clean(h.Name)
		parts := blockFile.FindStringSubmatch(name)
		if h.Typeflag != tar.TypeReg || parts == nil || !filepath.IsLocal(filepath.FromSlash(name)) {
			return 0, fmt.Errorf("%w: %q is not a file of a block", ErrRejected, h.Name)
		}
		k, known := blocks[parts[1]]
		if !known {
			k = len(blocks)
			blocks[parts[1]] = k
		}
		if files++; files > maxImportFiles || len(blocks) > MaxBlocks {
			return 0, fmt.Errorf("%w: more than %d blocks or %d files; send several archives, or use \"deucalion import\"",
				ErrRejected, MaxBlocks, maxImportFiles)
		}
		file := filepath.Join(dir, strconv.Itoa(k), filepath.FromSlash(parts[2]))
		space, err := m.reserve(file, h.Size)
		if err != nil {
			return 0, m.explainDiskFull(err, fmt.Sprintf("the next file of the import, after receiving %d bytes", received))
		}
		received += h.Size
		err = unpackFile(file, in, h.Size)
		space.Release()
		if err != nil {
			return 0, err
		}
	}
	if _, err := io.Copy(io.Discard, tarball); err != nil { // Drain the padding of the last tar record.
		return 0, fmt.Errorf("%w: read tar: %w", ErrRejected, err)
	}
	if len(blocks) == 0 {
		return 0, fmt.Errorf("%w: no block in the tar", ErrRejected)
	}
	return len(blocks), nil
}

// maybeGunzip returns a reader that decompresses r if it is gzip-compressed.
func maybeGunzip(r io.Reader) (io.Reader, error) {
	in := bufio.NewReader(r)
	if magic, _ := in.Peek(2); string(magic) != "\x1f\x8b" {
		return in, nil
	}
	out, err := gzip.NewReader(in)
	if err != nil {
		return nil, fmt.Errorf("%w: read gzip: %w", ErrRejected, err)
	}
	return out, nil
}

var errTarTruncated = fmt.Errorf("%w: the tar archive is truncated", ErrRejected)

// strictEOFReader turns EOF into io.ErrUnexpectedEOF. A tar.Reader stops at the archive's end
// marker, two blocks of zeros, and never reaches EOF in a complete archive. Without this wrapper,
// it would accept a stream that is truncated between two files or in their padding.
type strictEOFReader struct{ r io.Reader }

func (w strictEOFReader) Read(p []byte) (int, error) {
	n, err := w.r.Read(p)
	if err != io.EOF {
		return n, err
	}
	if n > 0 {
		return n, nil
	}
	return 0, io.ErrUnexpectedEOF
}

func unpackFile(name string, in io.Reader, size int64) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		return err
	}
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if errors.Is(err, os.ErrExist) {
		return fmt.Errorf("%w: %s occurs twice in the tar archive", ErrRejected, filepath.Base(name))
	}
	if err != nil {
		return err
	}
	_, err = io.CopyN(f, in, size)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errTarTruncated
	}
	return errors.Join(err, f.Close())
}
