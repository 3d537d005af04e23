// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blocks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/internal/durable"
)

const (
	indexName      = "index"
	metaName       = "meta.json"
	tombstonesName = "tombstones"
	// EmptyTombstones is the content of a tombstones file without tombstones: a magic number, the
	// format version and a checksum. Prometheus opens a block that lacks the file, but then fails to
	// take snapshots. So every block that is meant for Prometheus must have one.
	EmptyTombstones = "\x01\x30\xba\x30" + "\x01" + "\x00\x00\x00\x00"
	// emptyTombstonesSize is the size of a tombstones file that contains no tombstones.
	emptyTombstonesSize = int64(len(EmptyTombstones))
	// MemtableName is the name of the only file in a memtable block. Such a block cannot be
	// queried: the file holds samples in their in-memory format (see package memtable).
	MemtableName = "memtable"
	// ReadSize is the buffer size for checksumming files.
	ReadSize = 128 << 10
)

// File describes one file of a block. Path is slash-separated and relative to the block's
// directory.
type File struct {
	Path   string `json:"path"`
	Size   int64  `json:"size"`
	CRC32C uint32 `json:"crc32c"`
}

// IsData reports whether x is the index or a chunk segment. Those are the large files of a block,
// and are equal in all of its copies.
func (x File) IsData() bool { return x.Path == indexName || strings.HasPrefix(x.Path, "chunks/") }

// Files describes a block: its files, its time range and its position in the log.
type Files struct {
	ULID ulid.ULID `json:"ulid"`
	// MinTime (inclusive) and MaxTime (exclusive) bound the timestamps, in milliseconds. Both are
	// zero if unknown.
	MinTime int64 `json:"min_time"`
	MaxTime int64 `json:"max_time"`
	// Pos is the highest log position from which the block may contain samples, or zero if unknown.
	// Blocks differ between nodes, but any node that has applied the log up to Pos has all samples
	// of this block.
	Pos   uint64 `json:"pos"`
	Files []File `json:"files"`
}

// Dir returns the block's directory within the given parent directory.
func (f Files) Dir(under string) string { return filepath.Join(under, f.ULID.String()) }

// IsMemtable reports whether the block is a memtable file rather than a TSDB block.
func (f Files) IsMemtable() bool { return len(f.Files) == 1 && f.Files[0].Path == MemtableName }

// Tombstoned reports whether the block has tombstones.
func (f Files) Tombstoned() bool {
	return slices.ContainsFunc(f.Files, func(x File) bool { return x.Path == tombstonesName && x.Size > emptyTombstonesSize })
}

// withoutTombstones returns f without the tombstones file, which may differ between two copies of a
// block.
func (f Files) withoutTombstones() Files {
	f.Files = slices.DeleteFunc(slices.Clone(f.Files), func(x File) bool { return x.Path == tombstonesName })
	return f
}

// Bytes returns the total size of the block's files.
func (f Files) Bytes() (n int64) {
	for _, x := range f.Files {
		n += x.Size
	}
	return n
}

// TotalBytes returns the total size of the files of all blocks in fs.
func TotalBytes(fs []Files) (n int64) {
	for _, f := range fs {
		n += f.Bytes()
	}
	return n
}

// SameSamples reports whether two copies of a block have the same chunks and index. It ignores the
// tombstones, and also meta.json, because older versions recorded deletes there too.
func (f Files) SameSamples(o Files) bool {
	data := func(f Files) []File {
		xs := slices.DeleteFunc(f.withoutTombstones().Files, func(x File) bool { return x.Path == metaName })
		slices.SortFunc(xs, func(a, b File) int { return strings.Compare(a.Path, b.Path) })
		return xs
	}
	return f.ULID == o.ULID && slices.Equal(data(f), data(o))
}

// Sum returns f with the time range, files and checksums of the block in dir.
func Sum(dir string, f Files) (Files, error) { return SumContext(context.Background(), dir, f) }

// SumContext is like Sum, but can be canceled, and reports its progress.
func SumContext(ctx context.Context, dir string, f Files) (Files, error) {
	meta, err := ReadMeta(dir)
	if err != nil {
		return Files{}, err
	}
	f.MinTime, f.MaxTime, f.Files = meta.MinTime, meta.MaxTime, nil
	err = fs.WalkDir(os.DirFS(dir), ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || isPositionRecord(path) {
			return err
		}
		x, err := sumOf(ctx, dir, path)
		f.Files = append(f.Files, x)
		return err
	})
	return f, err
}

// RefreshMeta returns f with its time range and the checksum of meta.json updated. Call it after
// rewriting the meta.json in dir.
func (f Files) RefreshMeta(dir string) (Files, error) {
	m, err := ReadMeta(dir)
	if err != nil {
		return f, err
	}
	f.MinTime, f.MaxTime, f.Files = m.MinTime, m.MaxTime, slices.Clone(f.Files)
	i := slices.IndexFunc(f.Files, func(x File) bool { return x.Path == metaName })
	f.Files[i], err = sumOf(context.Background(), dir, metaName)
	return f, err
}

func sumOf(ctx context.Context, dir, path string) (File, error) {
	name := filepath.Join(dir, filepath.FromSlash(path))
	fi, err := os.Stat(name)
	if err != nil {
		return File{}, err
	}
	crc, err := sumFile(ctx, name, nil)
	return File{path, fi.Size(), crc}, err
}

// ReadMeta reads the meta.json of the block in dir.
func ReadMeta(dir string) (m tsdb.BlockMeta, err error) {
	name := filepath.Join(dir, metaName)
	b, err := os.ReadFile(name)
	if err != nil {
		return m, err
	}
	if err := json.Unmarshal(b, &m); err != nil {
		return m, fmt.Errorf("%w: %s: %w", durable.ErrCorrupt, name, err)
	}
	return m, nil
}

// WriteMeta atomically replaces the meta.json in dir. It syncs the file, but not the directory.
func WriteMeta(dir string, m tsdb.BlockMeta) error {
	m.Version = 1
	b, err := json.MarshalIndent(m, "", "\t")
	if err != nil {
		return err
	}
	name := filepath.Join(dir, metaName)
	f, err := durable.Create(name + durable.TmpSuffix)
	if err != nil {
		return err
	}
	if _, err := f.Write(b); err != nil {
		return errors.Join(err, f.Discard())
	}
	return f.CloseAs(name)
}
