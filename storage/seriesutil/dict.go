// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriesutil

// This file assigns consecutive numbers to strings, using half the memory of a map. This matters
// because many labels have a distinct value for every series.

import (
	"hash/maphash"
	"unsafe"
)

// Dict numbers strings from 0 in insertion order. The zero value is an empty Dict. Not safe for
// concurrent use.
type Dict struct {
	texts []string
	slots []uint32 // open-addressing hash table of number+1; 0 marks a free slot
}

var seed = maphash.MakeSeed()

// Strings returns the strings, indexed by number. The caller must not modify the slice, but may
// read it while more strings are added.
func (d *Dict) Strings() []string { return d.texts }

// Bytes returns the memory held by d, excluding the content of the strings.
func (d *Dict) Bytes() int { return cap(d.texts)*int(unsafe.Sizeof("")) + 4*cap(d.slots) }

// Find returns the number of text, and whether it is in the dictionary.
func (d *Dict) Find(text string) (number int, ok bool) {
	if len(d.slots) == 0 {
		return 0, false
	}
	n := *d.slot(text)
	return int(n) - 1, n > 0
}

// Add returns the number of text, and whether this call added it.
func (d *Dict) Add(text string) (number int, added bool) {
	if len(d.texts) >= len(d.slots)/4*3 {
		d.slots = make([]uint32, max(4, 2*len(d.slots)))
		for i, text := range d.texts {
			*d.slot(text) = uint32(i + 1)
		}
	}
	slot := d.slot(text)
	if added = *slot == 0; added {
		d.texts = append(d.texts, text)
		*slot = uint32(len(d.texts))
	}
	return int(*slot) - 1, added
}

// slot returns the slot that holds text, or the free slot where it would be inserted.
func (d *Dict) slot(text string) *uint32 {
	mask := uint64(len(d.slots) - 1)
	for i := maphash.String(seed, text) & mask; ; i = (i + 1) & mask {
		if n := d.slots[i]; n == 0 || d.texts[n-1] == text {
			return &d.slots[i]
		}
	}
}
