// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"
	"fmt"
	"regexp"

	"github.com/prometheus/prometheus/tsdb/encoding"

	"github.com/deucaliondb/deucalion/storage/blocks"
)

// Import is an entry that adds the samples of whole blocks. It only lists the files, which the
// members must already have on disk. Existing samples win over imported ones, and an earlier block
// in the list wins over a later one.
type Import struct {
	// ID is the name of the directory that holds the files. It also makes the import idempotent,
	// like Delete.ID.
	ID     string
	Blocks []blocks.Files // Created by storage.Store.PrepareImport. Pos is not encoded.
	// Term is the fencing term, or 0 for none. If set, the import only takes effect in that Raft
	// term. It is used for imports that the leader starts itself.
	Term uint64
	// DeletesChecked is a log index up to which no delete matches the blocks, or 0. If set, the import
	// only takes effect if no later delete precedes it.
	DeletesChecked uint64
}

// Bytes returns the total size of all files.
func (x Import) Bytes() int64 { return blocks.TotalBytes(x.Blocks) }

// importID and importFile match the only names that an import may use on disk.
var (
	importID   = regexp.MustCompile(`^[0-9a-f]{16}$`)
	importFile = regexp.MustCompile(`^(meta\.json|index|tombstones|chunks/[0-9]{6})$`)
)

// Check returns an error unless the ID and all paths are valid names for the files of a block. It
// must be called on any Import received from another node.
func (x Import) Check() error {
	if !importID.MatchString(x.ID) {
		return fmt.Errorf("%w: import id %q", ErrFormat, x.ID)
	}
	for _, b := range x.Blocks {
		for _, f := range b.Files {
			if !importFile.MatchString(f.Path) || f.Size < 0 {
				return fmt.Errorf("%w: block file %q of %d bytes", ErrFormat, f.Path, f.Size)
			}
		}
	}
	return nil
}

// EncodeImport returns the entry for x.
func EncodeImport(x Import) []byte {
	b := AppendString(newEntry(KindImport), x.ID)
	b = binary.AppendUvarint(b, uint64(len(x.Blocks)))
	for _, k := range x.Blocks {
		b = append(b, k.ULID[:]...)
		b = binary.AppendVarint(binary.AppendVarint(b, k.MinTime), k.MaxTime)
		b = binary.AppendUvarint(b, uint64(len(k.Files)))
		for _, f := range k.Files {
			b = binary.AppendUvarint(AppendString(b, f.Path), uint64(f.Size))
			b = binary.LittleEndian.AppendUint32(b, f.CRC32C)
		}
	}
	if x.Term != 0 || x.DeletesChecked != 0 {
		b = binary.AppendUvarint(b, x.Term)
	}
	if x.DeletesChecked != 0 {
		b = binary.AppendUvarint(b, x.DeletesChecked)
	}
	return seal(b)
}

// The minimum encoded sizes of a block and of a file, in bytes.
const (
	minImportBlock = 16 + 3
	minImportFile  = 2 + 4
)

// DecodeImport decodes an import entry and validates it with Check. ok is false if the entry is of
// another kind or invalid.
func DecodeImport(entry []byte) (x Import, ok bool) {
	if KindOf(entry) != KindImport {
		return Import{}, false
	}
	_, p, err := Open(entry)
	if err == nil {
		x, err = decodeImport(p)
	}
	return x, err == nil
}

func decodeImport(p []byte) (Import, error) {
	w := scanner{encoding.Decbuf{B: p}}
	x := Import{ID: ReadString(&w.Decbuf)}
	for n := w.count(minImportBlock); n > 0 && w.Err() == nil; n-- {
		var b blocks.Files
		id := w.B
		if w.Skip(len(b.ULID)); w.Err() != nil {
			break
		}
		copy(b.ULID[:], id)
		b.MinTime, b.MaxTime = w.Varint64(), w.Varint64()
		for k := w.count(minImportFile); k > 0 && w.Err() == nil; k-- {
			f := blocks.File{Path: ReadString(&w.Decbuf), Size: int64(w.Uvarint64())}
			sum := w.B
			if w.Skip(4); w.Err() == nil {
				f.CRC32C = binary.LittleEndian.Uint32(sum)
			}
			b.Files = append(b.Files, f)
		}
		x.Blocks = append(x.Blocks, b)
	}
	if w.Len() > 0 {
		x.Term = w.Uvarint64()
	}
	if w.Len() > 0 {
		x.DeletesChecked = w.Uvarint64()
	}
	if err := Done(&w.Decbuf); err != nil {
		return Import{}, err
	}
	return x, x.Check()
}
