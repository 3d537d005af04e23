// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package table

import (
	"hash/maphash"
	"math/rand/v2"

	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/protobuf/encoding/protowire"
)

// AppendKey appends a label to the key of a series. For each label in order, the key contains
//
//	0x0a len( 0x0a len name 0x12 len value )
//
// with the lengths as varints. This is the wire encoding of the labels of a TimeSeries in remote
// write 1.0, so a known series can be found without decoding its labels.
func AppendKey[T string | []byte](key []byte, name, value T) []byte {
	n, v := len(name), len(value)
	if n+v < 0x7c { // Fast path: every length fits in one byte, as it does for nearly all labels.
		key = append(key, 0x0a, byte(4+n+v), 0x0a, byte(n))
		key = append(key, name...)
		key = append(key, 0x12, byte(v))
		return append(key, value...)
	}
	key = protowire.AppendVarint(append(key, 0x0a), uint64(2+protowire.SizeBytes(n)+protowire.SizeBytes(v)))
	key = append(protowire.AppendVarint(append(key, 0x0a), uint64(n)), name...)
	return append(protowire.AppendVarint(append(key, 0x12), uint64(v)), value...)
}

func keyOf(key []byte, ls labels.Labels) []byte {
	ls.Range(func(l labels.Label) { key = AppendKey(key, l.Name, l.Value) })
	return key
}

// HasKey reports whether key is the key of ls.
func HasKey(ls labels.Labels, key []byte) bool {
	ok := true
	ls.Range(func(l labels.Label) {
		n, v := len(l.Name), len(l.Value)
		if !ok {
			return
		}
		if n+v >= 0x7c {
			var buf [256]byte
			long := AppendKey(buf[:0], l.Name, l.Value)
			if ok = len(key) >= len(long) && string(key[:len(long)]) == string(long); ok {
				key = key[len(long):]
			}
			return
		}
		ok = len(key) >= n+v+6 && key[0] == 0x0a && int(key[1]) == n+v+4 && key[2] == 0x0a && int(key[3]) == n &&
			key[n+4] == 0x12 && int(key[n+5]) == v && string(key[4:n+4]) == l.Name && string(key[n+6:n+v+6]) == l.Value
		if ok {
			key = key[n+v+6:]
		}
	})
	return ok && len(key) == 0
}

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

// ofLabels returns the sum of ls, or 0 if ls has too many labels.
func (s *Sums) ofLabels(ls labels.Labels) (sum uint64) {
	i := 0
	ls.Range(func(l labels.Label) {
		if i < maxSummed {
			sum += s.factors[i]*maphash.String(s.Seed, l.Name) + s.factors[i+1]*maphash.String(s.Seed, l.Value)
		}
		i += 2
	})
	if i > maxSummed {
		return 0
	}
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
