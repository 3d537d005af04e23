// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
	"golang.org/x/time/rate"

	"github.com/deucaliondb/deucalion/internal/testkit/plant"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

const (
	metaName       = "meta.json"
	tombstonesName = "tombstones"
	// noTombstones is the size of a file that has none.
	noTombstones = 9
	// MemtableName is the only file of a block that was not made for queries: it has samples as they lie in memory.
	MemtableName = "memtable"
	// ReadSize is how much of a file is read at once.
	ReadSize = 128 << 10
)

// File is one file of a block, with a slash-separated path below the block's directory.
type File struct {
	Path   string `json:"path"`
	Size   int64  `json:"size"`
	CRC32C uint32 `json:"crc32c"`
}

// Files lists the files of one block, and where its samples come from.
type Files struct {
	ULID ulid.ULID `json:"ulid"`
	// MinTime and MaxTime (exclusive) bound the timestamps in milliseconds. Both are zero if unknown.
	MinTime int64 `json:"min_time"`
	MaxTime int64 `json:"max_time"`
	// Pos is the position in the log up to which samples may be in the block; zero if unknown. Blocks differ from node to node, yet
	// who has applied the log up to Pos has all samples of the block.
	Pos   uint64 `json:"pos"`
	Files []File `json:"files"`
}

// Dir is where the block is below a directory of blocks.
func (f Files) Dir(under string) string { return filepath.Join(under, f.ULID.String()) }

// InMemory tells whether the block is a memtable.
func (f Files) InMemory() bool { return len(f.Files) == 1 && f.Files[0].Path == MemtableName }

// Tombstoned tells whether samples are deleted of the block.
func (f Files) Tombstoned() bool {
	return slices.ContainsFunc(f.Files, func(x File) bool { return x.Path == tombstonesName && x.Size > noTombstones })
}

// lasting is f without its tombstones, in which two copies of a block may differ.
func (f Files) lasting() Files {
	f.Files = slices.DeleteFunc(slices.Clone(f.Files), func(x File) bool { return x.Path == tombstonesName })
	return f
}

// Bytes is the size of all files.
func (f Files) Bytes() (n int64) {
	for _, x := range f.Files {
		n += x.Size
	}
	return n
}

// TotalBytes is the size of all files of the blocks.
func TotalBytes(fs []Files) (n int64) {
	for _, f := range fs {
		n += f.Bytes()
	}
	return n
}

// SameSamples tells whether two copies of a block hold the same chunks and the same index. What is deleted of them may differ; former versions noted
// that in meta.json, too.
func (f Files) SameSamples(o Files) bool {
	data := func(f Files) []File {
		xs := slices.DeleteFunc(f.lasting().Files, func(x File) bool { return x.Path == metaName })
		slices.SortFunc(xs, func(a, b File) int { return strings.Compare(a.Path, b.Path) })
		return xs
	}
	return f.ULID == o.ULID && slices.Equal(data(f), data(o))
}

// Sum lists the files of the block in dir with their checksums.
func Sum(dir string, f Files) (Files, error) {
	meta, err := ReadMeta(dir)
	if err != nil {
		return Files{}, err
	}
	f.MinTime, f.MaxTime, f.Files = meta.MinTime, meta.MaxTime, nil
	err = fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		x, err := sumOf(dir, path)
		f.Files = append(f.Files, x)
		return err
	})
	return f, err
}

// Noted is f after a change of meta.json.
func (f Files) Noted(dir string) (Files, error) {
	m, err := ReadMeta(dir)
	if err != nil {
		return f, err
	}
	f.MinTime, f.MaxTime, f.Files = m.MinTime, m.MaxTime, slices.Clone(f.Files)
	i := slices.IndexFunc(f.Files, func(x File) bool { return x.Path == metaName })
	f.Files[i], err = sumOf(dir, metaName)
	return f, err
}

func sumOf(dir, path string) (File, error) {
	name := filepath.Join(dir, filepath.FromSlash(path))
	fi, err := os.Stat(name)
	if err != nil {
		return File{}, err
	}
	crc, err := sumFile(context.Background(), name, nil)
	return File{path, fi.Size(), crc}, err
}

// ReadMeta reads what TSDB notes of the block in dir.
func ReadMeta(dir string) (m tsdb.BlockMeta, err error) {
	name := filepath.Join(dir, metaName)
	b, err := os.ReadFile(name)
	if err != nil {
		return m, err
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf("%w: %s: %w", durable.ErrDamaged, name, err)
	}
	return m, nil
}

// WriteMeta replaces meta.json, and syncs it.
func WriteMeta(dir string, m tsdb.BlockMeta) error {
	m.Version = 1
	b, err := json.MarshalIndent(m, "", "\t")
	if err != nil {
		return err
	}
	name := filepath.Join(dir, metaName)
	if err := durable.WriteFile(name+durable.TmpSuffix, b); err != nil {
		return err
	}
	return os.Rename(name+durable.TmpSuffix, name)
}

// sumFile checksums a file, and reads it no faster than l allows; nil is no limit.
func sumFile(ctx context.Context, name string, l *rate.Limiter) (crc uint32, err error) {
	f, err := os.Open(name)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	buf := make([]byte, ReadSize)
	for {
		n, err := f.Read(buf)
		crc = crc32.Update(crc, durable.Castagnoli, buf[:n])
		if errors.Is(err, io.EOF) {
			return crc, nil
		}
		if err == nil && l != nil {
			err = l.WaitN(ctx, n)
		}
		if err != nil {
			return 0, fmt.Errorf("checksum %s: %w", name, err)
		}
	}
}

// Check compares the block below dir with the list: all files by size, and by checksum too, but for the chunk segments unless full is set: TSDB checks
// the CRC of each chunk when it reads it, so a damaged one is an error and never a wrong answer, while most of an index has no such guard. Reading all
// segments takes as long as the disk needs for all data.
//
// The error is an ErrDamaged if a file is not what was written, or is not there; any other says that it could not be read.
//
// A file that sums knows is not read again; what is read gets into it, unless it is nil.
func (f Files) Check(dir string, full bool, sums Sums) error {
	for _, x := range f.Files {
		if err := x.check(f.Dir(dir), full || !strings.HasPrefix(x.Path, "chunks/"), sums.sum); err != nil {
			return err
		}
	}
	return nil
}

// Scrub reads all files of the block in dir, no faster than l allows, and compares them with the list. The error names all that are not what they were,
// and is an ErrDamaged then, and those that could not be read.
func (f Files) Scrub(ctx context.Context, dir string, l *rate.Limiter) error {
	var errs []error
	for _, x := range f.Files {
		errs = append(errs, x.check(dir, true, func(name string, _ os.FileInfo) (uint32, error) { return sumFile(ctx, name, l) }))
	}
	return errors.Join(errs...)
}

// Sums are the checksums of files as they were read, by inode: directories with hard links to the same files are checked in one reading.
type Sums map[inode]uint32

type inode struct{ dev, ino uint64 }

// sum returns the checksum of a file.
func (s Sums) sum(name string, fi os.FileInfo) (uint32, error) {
	st, ok := fi.Sys().(*syscall.Stat_t)
	if s == nil || !ok {
		return sumFile(context.Background(), name, nil)
	}
	id := inode{uint64(st.Dev), st.Ino}
	if crc, ok := s[id]; ok {
		return crc, nil
	}
	crc, err := sumFile(context.Background(), name, nil)
	if err == nil {
		s[id] = crc
	}
	return crc, err
}

// CheckFile compares the file in dir with x, by size and checksum.
func (x File) CheckFile(dir string) error { return x.check(dir, true, Sums(nil).sum) }

// check is CheckFile with the checksum that sum takes; if summed is not set, it compares the size alone.
func (x File) check(dir string, summed bool, sum func(string, os.FileInfo) (uint32, error)) error {
	name := filepath.Join(dir, filepath.FromSlash(x.Path))
	fi, err := os.Stat(name)
	if err != nil {
		return durable.Missing(err)
	}
	if fi.Size() != x.Size {
		return fmt.Errorf("%w: %s has %d bytes, it was written with %d", durable.ErrDamaged, name, fi.Size(), x.Size)
	}
	if !summed {
		return nil
	}
	if crc, err := sum(name, fi); err != nil {
		return durable.Missing(err)
	} else if crc != x.CRC32C && !plant.IgnoreChecksum {
		return fmt.Errorf("%w: %s has CRC-32C %08x, it was written with %08x", durable.ErrDamaged, name, crc, x.CRC32C)
	}
	return nil
}
