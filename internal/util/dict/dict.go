// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package dict numbers strings, in half the memory that a map takes. Many labels have another value for each series.
package dict

import "hash/maphash"

// Dict gives strings the numbers from 0, in the order in which they come. The zero value is empty. It is not goroutine-safe.
type Dict struct {
	texts []string
	slots []uint32 // a hash table of the numbers plus one
}

var seed = maphash.MakeSeed()

// Texts returns the strings by their numbers. The caller does not write to them, and may read them while more are added.
func (d *Dict) Texts() []string { return d.texts }

// Find returns the number of a string, if it has one.
func (d *Dict) Find(text string) (number int, ok bool) {
	if len(d.slots) == 0 {
		return 0, false
	}
	n := *d.slot(text)
	return int(n) - 1, n > 0
}

// Add returns the number of a string, and whether it is new.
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

// slot is that of a string, or the free one where it belongs.
func (d *Dict) slot(text string) *uint32 {
	mask := uint64(len(d.slots) - 1)
	for i := maphash.String(seed, text) & mask; ; i = (i + 1) & mask {
		if n := d.slots[i]; n == 0 || d.texts[n-1] == text {
			return &d.slots[i]
		}
	}
}
