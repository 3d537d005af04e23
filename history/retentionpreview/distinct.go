// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"maps"
	"math/bits"
)

// maxHashes bounds the memory of a distinct. Above it, the standard error is below 1%.
const maxHashes = 1 << 15

// distinct counts distinct hashes. The count is exact up to maxHashes, and is extrapolated from a
// sample beyond that. The zero value is empty.
type distinct struct {
	sample map[uint64]struct{} // The hashes with at least level trailing zero bits.
	level  int
}

func (d *distinct) add(hash uint64) {
	if bits.TrailingZeros64(hash) < d.level {
		return
	}
	if d.sample == nil {
		d.sample = map[uint64]struct{}{}
	}
	if d.sample[hash] = struct{}{}; len(d.sample) > maxHashes {
		d.raise(d.level + 1)
	}
}

func (d *distinct) raise(level int) {
	d.level = level
	maps.DeleteFunc(d.sample, func(h uint64, _ struct{}) bool { return bits.TrailingZeros64(h) < d.level })
}

// merge adds the hashes of other.
func (d *distinct) merge(other distinct) {
	if other.level > d.level {
		d.raise(other.level)
	}
	for hash := range other.sample {
		d.add(hash)
	}
}

func (d *distinct) count() int64 { return int64(len(d.sample)) << d.level }
