// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package seriestable

import (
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
