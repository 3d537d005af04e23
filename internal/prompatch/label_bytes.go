// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package prompatch

import (
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
)

// MaxShortLabel is the length of the longest name or value that ShortLabels accepts. Up to it, a
// length is also a uvarint.
const MaxShortLabel = 0x7f

// ShortLabels returns the label set whose names and values alternate in packed, each after one byte
// with its length. The caller must have checked the lengths. It does not retain packed.
//
// Why: that is how both the log and labels.Labels encode them. A labels.ScratchBuilder would decode
// and encode each text, which is a fifth of what a new series costs the state machine.
//
// Relies on: labels.Labels being a string of that format in the default build.
//
// If that changes: the label sets are wrong.
//
// Tests: TestShortLabels.
//
// Upstream fix: an inverse of Labels.Bytes.
func ShortLabels(packed []byte) labels.Labels {
	if labels.ImplementationName != "stringlabels" {
		return buildShortLabels(packed)
	}
	data := string(packed)
	return *(*labels.Labels)(unsafe.Pointer(&data))
}

func buildShortLabels(packed []byte) labels.Labels {
	next := func() string {
		end := 1 + int(packed[0])
		text := string(packed[1:end])
		packed = packed[end:]
		return text
	}
	b := labels.NewScratchBuilder(0)
	for len(packed) > 0 {
		name := next()
		b.Add(name, next())
	}
	return b.Labels()
}
