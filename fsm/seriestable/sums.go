// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
	"hash/maphash"
	"math/rand/v2"

	"github.com/prometheus/prometheus/model/labels"
)

// maxSummed is the maximum number of names plus values in a label set that has a sum.
const maxSummed = 128

// Sums computes a 64-bit fingerprint (the sum) of a label set from the hashes of its names and
// values. A remote write 2.0 request contains each string once, so one hash serves many series, and
// a known series can be recognized without reading its labels.
//
// Two label sets collide with a probability of about 2^-63, even if chosen by an adversary, because
// the seed and factors are random and never leave the process. This is multilinear hashing (Lemire
// and Kaser, "Strongly Universal String Hashing Is Fast", 2014).
type Sums struct {
	Seed    maphash.Seed
	factors [maxSummed]uint64 // One for each position in the sequence of names and values.
}

// NewSums returns a Sums with a random seed and random factors.
func NewSums() *Sums {
	s := &Sums{Seed: maphash.MakeSeed()}
	for i := range s.factors {
		s.factors[i] = rand.Uint64() | 1
	}
	return s
}

// of returns the sum of ls, or 0 if it has too many labels.
func (s *Sums) of(ls labels.Labels) (sum uint64) {
	if 2*ls.Len() > maxSummed {
		return 0
	}
	i := 0
	ls.Range(func(l labels.Label) {
		sum += s.factors[i]*maphash.String(s.Seed, l.Name) + s.factors[i+1]*maphash.String(s.Seed, l.Value)
		i += 2
	})
	return sum
}

// OfPacked returns the sum of a label set given as packed varint indexes into hashes. It returns 0
// if an index is longer than two bytes or out of range, or if the number of indexes is odd or too
// large.
func (s *Sums) OfPacked(refs []byte, hashes []uint64) (sum uint64) {
	n := 0
	for i := 0; i < len(refs); i++ {
		r := int(refs[i])
		if r >= 0x80 {
			if i++; i == len(refs) || refs[i] >= 0x80 {
				return 0
			}
			r = r&0x7f | int(refs[i])<<7
		}
		if r >= len(hashes) || n >= maxSummed {
			return 0
		}
		sum += s.factors[n] * hashes[r]
		n++
	}
	if n%2 > 0 {
		return 0
	}
	return sum
}
