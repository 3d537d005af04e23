// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package blockfile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"slices"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// loadV1 loads the tables of an index of format version 1, which Prometheus 2.0 and 2.1 wrote. It
// refers to symbols and series by their offsets, and its postings offset table is not sorted.
func (x *Index) loadV1() error {
	x.refSize = 1
	addRef := func(offset int64) { x.symbols.refs = append(x.symbols.refs, uint64(offset)) }
	if err := x.symbols.load(x.file, int64(x.toc.Symbols), addRef); err != nil {
		return err
	}
	var entries [][]byte
	_, err := scanTable(x.file, int64(x.toc.PostingsTable), func(r *varints, _ int64) bool {
		start := r.at
		r.offsetEntry()
		if !r.failed() {
			entries = append(entries, slices.Clone(r.b[start:r.at]))
		}
		return false
	})
	if err != nil {
		return err
	}
	slices.SortFunc(entries, func(a, b []byte) int {
		nameA, valueA, _ := (&varints{b: a}).offsetEntry()
		nameB, valueB, _ := (&varints{b: b}).offsetEntry()
		return cmp.Or(bytes.Compare(nameA, nameB), bytes.Compare(valueA, valueB))
	})
	body := append(binary.BigEndian.AppendUint32(nil, uint32(len(entries))), bytes.Join(entries, nil)...)
	table := append(binary.BigEndian.AppendUint32(nil, uint32(len(body))), body...)
	table = binary.BigEndian.AppendUint32(table, crc32.Checksum(body, durable.Castagnoli))
	return x.offsets.load(bytes.NewReader(table), 0)
}
