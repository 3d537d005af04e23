// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package exemplars

import (
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
)

// The set of exemplars that the state machine accepts must never change, because during a rolling
// upgrade two versions apply the same entry. This file therefore freezes the rules of Prometheus
// 3.16, independent of the version in go.mod.

// maxExemplarRunes limits the total length of an exemplar's label names and values.
const maxExemplarRunes = 128

// HasValidLabels reports whether the labels of x may be stored.
func HasValidLabels(x exemplar.Exemplar) bool {
	if _, twice := x.Labels.HasDuplicateLabelNames(); twice {
		return false
	}
	runes := 0
	x.Labels.Range(func(l labels.Label) { runes += utf8.RuneCountInString(l.Name) + utf8.RuneCountInString(l.Value) })
	return runes <= maxExemplarRunes
}

// mayFollow reports whether x may be added after the newest exemplar of its series, given an
// out-of-order window in milliseconds.
//
// Prometheus acknowledges, but does not store, an exemplar within the window whose timestamp is
// taken by another one. That is not copied, because an acknowledged exemplar must be stored.
func mayFollow(newest *slot, x exemplar.Exemplar, window int64) bool {
	switch {
	case x.Ts > newest.ts:
		return true
	case x.Ts < newest.ts:
		age := uint64(newest.ts - x.Ts) // The difference may exceed an int64.
		return age < uint64(window)
	case x.Value < newest.value:
		return false
	}
	return x.Value != newest.value || hashOf(x.Labels) >= hashOf(newest.labels)
}

// hashOf is portableHash. In the default build, Labels.Hash is the same and faster, which
// TestExemplarValidationIsFrozen checks.
func hashOf(ls labels.Labels) uint64 {
	if labels.ImplementationName == "stringlabels" {
		return ls.Hash()
	}
	return portableHash(ls)
}

// portableHash is Labels.Hash as of Prometheus 3.16. It hashes each name and value prefixed with
// its length, which takes one byte, or four bytes for lengths of 255 and more.
func portableHash(ls labels.Labels) uint64 {
	b := make([]byte, 0, 512)
	add := func(s string) {
		if n := len(s); n < 255 {
			b = append(b, byte(n))
		} else {
			b = append(b, 255, byte(n), byte(n>>8), byte(n>>16))
		}
		b = append(b, s...)
	}
	ls.Range(func(l labels.Label) {
		add(l.Name)
		add(l.Value)
	})
	return xxhash.Sum64(b)
}
