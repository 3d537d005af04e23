// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"unicode/utf8"
	"unsafe"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/storage"
)

// labels parses the label fields in key, which may be in any order, and returns a sorted copy.
func (d *decoder) labels(key []byte) (labels.Labels, error) {
	d.builder.Reset()
	if err := eachLabel(key, func(name, value []byte) { d.builder.Add(yoloString(name), yoloString(value)) }); err != nil {
		return labels.EmptyLabels(), err
	}
	d.builder.Sort()
	return d.builder.Labels(), nil
}

// label parses one Label message. As usual in protobuf, the last occurrence of a field wins.
func label(b []byte) (name, value []byte, err error) {
	c := cursor{rest: b}
	for c.next() {
		switch {
		case c.num == 1 && c.want(protowire.BytesType):
			name = c.raw
		case c.num == 2 && c.want(protowire.BytesType):
			value = c.raw
		}
	}
	return name, value, c.err
}

// yoloString converts b to a string without copying. This is safe with ScratchBuilder, which keeps
// the strings only until its Labels method copies them.
func yoloString(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// eachLabel calls fn, if it is not nil, for each label in key. It returns an error unless key is a
// sequence of well-formed label fields.
func eachLabel(key []byte, fn func(name, value []byte)) error {
	c := cursor{rest: key}
	for c.next() {
		name, value, err := label(c.raw)
		if err != nil {
			return err
		}
		if fn != nil {
			fn(name, value)
		}
	}
	return c.err
}

// validateLabels returns the reason why ls is not a valid series, or "" if it is valid.
func validateLabels(ls labels.Labels) string {
	// OTLP has labels for every sample, and Prometheus's checks take a tenth of their translation.
	if isASCII(ls) && storage.Storable(ls) && ls.Has(model.MetricNameLabel) {
		return ""
	}
	if !ls.Has(model.MetricNameLabel) || !ls.IsValid(model.UTF8Validation) {
		return "invalid metric name or labels, got " + brief(ls)
	}
	if name, ok := ls.HasDuplicateLabelNames(); ok {
		return "invalid labels for series, labels " + brief(ls) + ", duplicated label " + name
	}
	return ""
}

// isASCII reports true only if all names and values are ASCII.
func isASCII(ls labels.Labels) bool {
	var buf [512]byte
	var all byte
	for _, c := range ls.Bytes(buf[:0]) {
		all |= c
	}
	return all < utf8.RuneSelf
}

// nameInKey returns the metric name in key for use in error messages, without building the other
// labels.
func nameInKey(key []byte) string {
	c := cursor{rest: key}
	for c.next() {
		name, value, err := label(c.raw)
		if err == nil && string(name) == model.MetricNameLabel {
			return string(value[:min(len(value), maxDetail)])
		}
	}
	return "(unnamed)"
}
