// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package families

import (
	"encoding/binary"
	"hash/maphash"
	"iter"
	"strings"
)

const (
	offsetBits = 14
	chunkBytes = 1 << offsetBits
	// maxSharedRecord is the size above which a record gets a chunk of its own, which limits the
	// unused space at the end of a chunk.
	maxSharedRecord = chunkBytes / 16
	valueBytes      = 4
)

var seed = maphash.MakeSeed()

// position locates a record: the number of its chunk, counted from 1, followed by offsetBits bits
// with its offset. Records with the same key have increasing positions.
type position uint32

// recordChunks holds records, each of which is a length-prefixed key and a value. Because strings are
// immutable, a copy of the slice is a snapshot.
type recordChunks []string

// record returns the record at p and its encoded size.
func (c recordChunks) record(p position) (key string, value position, size int) {
	s := c[p>>offsetBits-1][p&(chunkBytes-1):]
	key, rest := cutString(s)
	return key, position(binary.LittleEndian.Uint32([]byte(rest[:valueBytes]))), len(s) - len(rest) + valueBytes
}

func (c recordChunks) key(p position) string {
	key, _ := cutString(c[p>>offsetBits-1][p&(chunkBytes-1):])
	return key
}

// positions yields the positions of all records in increasing order.
func (c recordChunks) positions() iter.Seq[position] {
	return func(yield func(position) bool) {
		for i, chunk := range c {
			for offset := 0; offset < len(chunk); {
				p := position((i+1)<<offsetBits | offset)
				if !yield(p) {
					return
				}
				_, _, size := c.record(p)
				offset += size
			}
		}
	}
}

// cutString decodes a string that was written by entry.AppendString, without copying it.
func cutString(s string) (text, rest string) {
	n, i := 0, 0
	for ; s[i] >= 0x80; i++ {
		n |= int(s[i]&0x7f) << (7 * i)
	}
	n |= int(s[i]) << (7 * i)
	return s[i+1:][:n], s[i+1+n:]
}

// multimap is an append-only map from strings to lists of values. It needs about 12 bytes per
// record besides the key, whereas a Go map of slices needs more than 100. The zero value is empty.
type multimap struct {
	chunks     recordChunks
	chunkBytes int64           // Allocated size of chunks.
	open       strings.Builder // Backs the chunk that small records are appended to.
	openNumber int
	slots      []position // Hash table with linear probing. 0 marks a free slot.
	len        int
}

func (m *multimap) bytes() int64 { return m.chunkBytes + 4*int64(len(m.slots)) }

// find yields the position and value of each record with the given key, oldest first.
func (m *multimap) find(key string) iter.Seq2[position, position] {
	return func(yield func(position, position) bool) {
		if m.len == 0 {
			return
		}
		mask := uint64(len(m.slots) - 1)
		for i := maphash.String(seed, key) & mask; m.slots[i] != 0; i = (i + 1) & mask {
			if k, value, _ := m.chunks.record(m.slots[i]); k == key && !yield(m.slots[i], value) {
				return
			}
		}
	}
}

// add appends a record and returns its position.
func (m *multimap) add(key string, value position) position {
	if m.len >= len(m.slots)/4*3 {
		m.slots = make([]position, max(16, 2*len(m.slots)))
		for p := range m.chunks.positions() {
			m.index(p)
		}
	}
	var buf [maxSharedRecord]byte
	record := append(binary.AppendUvarint(buf[:0], uint64(len(key))), key...)
	p := m.store(binary.LittleEndian.AppendUint32(record, uint32(value)))
	m.index(p)
	m.len++
	return p
}

func (m *multimap) index(p position) {
	mask := uint64(len(m.slots) - 1)
	i := maphash.String(seed, m.chunks.key(p)) & mask
	for m.slots[i] != 0 {
		i = (i + 1) & mask
	}
	m.slots[i] = p
}

func (m *multimap) store(record []byte) position {
	if len(record) > maxSharedRecord {
		m.chunks = append(m.chunks, string(record))
		m.chunkBytes += int64(len(record))
		return position(len(m.chunks) << offsetBits)
	}
	if m.openNumber == 0 || m.open.Len()+len(record) > chunkBytes {
		m.open.Reset()
		m.open.Grow(chunkBytes)
		m.chunks = append(m.chunks, "")
		m.chunkBytes += chunkBytes
		m.openNumber = len(m.chunks)
	}
	p := position(m.openNumber<<offsetBits | m.open.Len())
	m.open.Write(record)
	m.chunks[m.openNumber-1] = m.open.String()
	return p
}
