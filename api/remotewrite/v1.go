// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
)

// v1 decodes a prometheus.WriteRequest.
func (d *decoder) v1(body []byte) error {
	c := cursor{rest: body}
	for c.next() {
		var err error
		switch {
		case c.num == 1 && c.want(protowire.BytesType):
			err = d.seriesV1(c.raw)
		case c.num == 3 && c.want(protowire.BytesType):
			err = d.metadataV1(c.raw)
		}
		if err != nil {
			return err
		}
	}
	return c.err
}

// seriesV1 decodes one TimeSeries. Senders write the labels first, so the leading bytes of the
// message usually serve as the key without copying.
func (d *decoder) seriesV1(b []byte) error {
	n := d.sink.SeriesByPrefix(b)
	known := n > 0 && n <= d.maxLabel
	if known && isSample(b[n:]) {
		if err := d.charge(2 * itemCost); err != nil {
			return err
		}
		return d.float(b[n+2:], false, true)
	}
	key, tail, err := leadingLabels(b)
	if err != nil {
		return err
	}
	samples, moreLabels, err := d.collectItems(tail)
	if err != nil {
		return err
	}
	if moreLabels {
		if key, err = d.gatherLabels(b); err != nil {
			return err
		}
	}
	if len(d.items) == 0 {
		return eachLabel(key, nil) // A series without data is valid in version 1.
	}
	if err := d.charge(itemCost); err != nil {
		return err
	}
	ok := known && len(key) == n
	if !ok {
		if ok, err = d.beginSeries(key, max(samples, 1)); err != nil {
			return err
		}
	}
	return d.addItems(false, ok)
}

// isSample reports whether b is exactly one field holding a Sample message. In most series, this is
// all that follows the labels.
func isSample(b []byte) bool {
	return len(b) >= 2 && b[0] == 0x12 && b[1] < 0x80 && int(b[1]) == len(b)-2
}

// leadingLabels splits a TimeSeries into its leading label fields and the rest.
func leadingLabels(b []byte) (key, tail []byte, err error) {
	i := 0
	for i < len(b) && b[i] == 0x0a {
		size, n := protowire.ConsumeVarint(b[i+1:])
		if n < 0 || size > uint64(len(b)-i-1-n) {
			return nil, nil, fmt.Errorf("%w: label is truncated", ErrMalformed)
		}
		i += 1 + n + int(size)
	}
	return b[:i:i], b[i:], nil
}

// collectItems buffers the items that follow the leading labels of a TimeSeries in d.items. It
// returns the number of samples, and whether it found further label fields.
func (d *decoder) collectItems(b []byte) (samples int, moreLabels bool, err error) {
	d.items = d.items[:0]
	c := cursor{rest: b}
	for c.next() {
		if c.num > 4 || !c.want(protowire.BytesType) {
			continue
		}
		if c.num == 1 {
			moreLabels = true
			continue
		}
		if err := d.charge(itemCost + expansionV1[c.num]*len(c.raw)); err != nil {
			return 0, false, err
		}
		d.items = append(d.items, seriesItem{c.num, c.raw})
		if c.num != 3 {
			samples++
		}
	}
	return samples, moreLabels, c.err
}

// gatherLabels builds the key of a TimeSeries whose label fields are not contiguous.
func (d *decoder) gatherLabels(b []byte) ([]byte, error) {
	d.key = d.key[:0]
	c := cursor{rest: b}
	for c.next() {
		if c.num == 1 {
			d.key = protowire.AppendBytes(append(d.key, 0x0a), c.raw)
		}
	}
	return d.key, c.err
}
