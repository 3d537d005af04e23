// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/durable"
	"github.com/deucaliondb/deucalion/internal/failpoint"
	"github.com/deucaliondb/deucalion/internal/progress"
)

// sumFile returns the CRC-32C of a file. If l is not nil, it limits the read rate.
func sumFile(ctx context.Context, name string, l *rate.Limiter) (crc uint32, err error) {
	f, err := os.Open(name)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	buf := make([]byte, ReadSize)
	for {
		n, err := f.Read(buf)
		failpoint.Read(name, n)
		crc = crc32.Update(crc, durable.Castagnoli, buf[:n])
		if errors.Is(err, io.EOF) {
			return crc, nil
		}
		if err == nil {
			err = progress.Advance(ctx)
		}
		if err == nil && l != nil {
			err = l.WaitN(ctx, n)
		}
		if err != nil {
			return 0, fmt.Errorf("checksum %s: %w", name, err)
		}
	}
}

// Check verifies the block, whose parent directory is dir, against f. It checks the size and
// checksum of every file, but skips the checksums of chunk segments unless full is set, because
// that would read nearly all data on the disk.
//
// The error is a durable.ErrCorrupt if a file is corrupt or missing, or if the disk cannot read it.
// Any other error says nothing about the file.
//
// If sums is not nil, it caches checksums across calls.
func (f Files) Check(dir string, full bool, sums Sums) error {
	for _, x := range f.Files {
		if err := x.check(f.Dir(dir), full || !strings.HasPrefix(x.Path, "chunks/"), sums.sum); err != nil {
			return err
		}
	}
	return nil
}

// CheckSizes is like Check, but skips the checksum of the index too, so its cost does not depend on
// the size of the block. It is for blocks that this node has verified when they arrived.
//
// Later corruption causes an error and never a wrong result; see package blockfile.
func (f Files) CheckSizes(dir string) error {
	for _, x := range f.Files {
		if err := x.check(f.Dir(dir), !x.IsData(), Sums(nil).sum); err != nil {
			return err
		}
	}
	return nil
}

// CheckAll is like Check with full, but ticks ctx and stops when it is done.
func (f Files) CheckAll(ctx context.Context, dir string, sums Sums) error {
	sum := func(name string, fi os.FileInfo) (uint32, error) { return sums.sumContext(ctx, name, fi) }
	for _, x := range f.Files {
		if err := x.check(f.Dir(dir), true, sum); err != nil {
			return cmp.Or(ctx.Err(), err)
		}
	}
	return nil
}

// Scrub verifies the size and checksum of every file of the block in dir, at the rate that l
// allows. The error lists every file that is corrupt or unreadable. It is a durable.ErrCorrupt if
// at least one file is corrupt.
func (f Files) Scrub(ctx context.Context, dir string, l *rate.Limiter) error {
	var errs []error
	for _, x := range f.Files {
		errs = append(errs, x.check(dir, true, func(name string, _ os.FileInfo) (uint32, error) { return sumFile(ctx, name, l) }))
	}
	return errors.Join(errs...)
}

// Sums caches file checksums by inode, so that a file that is hard-linked into several directories
// is only read once.
type Sums map[inode]uint32

type inode struct{ dev, ino uint64 }

// sum returns the checksum of a file, from the cache if possible.
func (s Sums) sum(name string, fi os.FileInfo) (uint32, error) {
	return s.sumContext(context.Background(), name, fi)
}

func (s Sums) sumContext(ctx context.Context, name string, fi os.FileInfo) (uint32, error) {
	st, ok := fi.Sys().(*syscall.Stat_t)
	if s == nil || !ok {
		return sumFile(ctx, name, nil)
	}
	id := inode{uint64(st.Dev), st.Ino}
	if crc, ok := s[id]; ok {
		return crc, nil
	}
	crc, err := sumFile(ctx, name, nil)
	if err == nil {
		s[id] = crc
	}
	return crc, err
}

// CheckFile verifies the size and checksum of the file x in the block directory dir.
func (x File) CheckFile(dir string) error { return x.check(dir, true, Sums(nil).sum) }

// check verifies the size of the file and, if summed is set, the checksum that sum returns for it.
func (x File) check(dir string, summed bool, sum func(string, os.FileInfo) (uint32, error)) error {
	name := filepath.Join(dir, filepath.FromSlash(x.Path))
	fi, err := os.Stat(name)
	if err != nil {
		return durable.MarkMissing(err)
	}
	if fi.Size() != x.Size {
		return fmt.Errorf("%w: %s has %d bytes, expected %d", durable.ErrCorrupt, name, fi.Size(), x.Size)
	}
	if !summed {
		return nil
	}
	if crc, err := sum(name, fi); err != nil {
		return durable.MarkMissing(err)
	} else if crc != x.CRC32C {
		return fmt.Errorf("%w: %s has CRC-32C %08x, expected %08x", durable.ErrCorrupt, name, crc, x.CRC32C)
	}
	return nil
}
