// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/prometheus/common/model"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/fsm/seriestable"
)

// v2 decodes an io.prometheus.write.v2.Request. It collects all symbols first, because fields may
// come in any order.
func (d *decoder) v2(body []byte) error {
	c := cursor{rest: body}
	for c.next() {
		if c.num == 4 || c.num == 5 {
			if err := d.charge(itemCost); err != nil {
				return err
			}
		}
		switch {
		case c.num == 4 && c.want(protowire.BytesType):
			d.symbols = append(d.symbols, c.raw)
			d.sink.Symbol(c.raw)
		case c.num == 5 && c.want(protowire.BytesType):
			d.series = append(d.series, c.raw)
		}
	}
	if c.err != nil {
		return c.err
	}
	if len(d.symbols) > 0 && len(d.symbols[0]) > 0 {
		return fmt.Errorf("%w: the first symbol must be the empty string", ErrMalformed)
	}
	d.seenMetadata = slices.Grow(d.seenMetadata[:0], len(d.symbols))[:len(d.symbols)]
	clear(d.seenMetadata)
	for _, b := range d.series {
		if err := d.seriesV2(b); err != nil {
			return err
		}
	}
	return nil
}

// seriesV2 decodes one TimeSeries of version 2.
func (d *decoder) seriesV2(b []byte) error {
	if done, err := d.fastPathV2(b); done || err != nil {
		return err
	}
	samples, m, err := d.collectItemsV2(b)
	if err != nil {
		return err
	}
	ok, err := d.beginSeriesV2(samples, m)
	if err != nil {
		return err
	}
	if ok && m == (metadataV2{}) {
		d.withoutMetadata += samples
	}
	return d.addItems(true, ok)
}

// fastPathV2 handles the common case of a TimeSeries with one sample for a series that the sink
// already knows. If it returns false without an error, the caller must decode the message in full.
func (d *decoder) fastPathV2(b []byte) (bool, error) {
	refs, sample, meta, ok := splitSimpleSeries(b)
	if !ok || refs[0] >= 0x80 || d.typeAndUnit {
		return false, nil
	}
	name, value := int(refs[0]), int(refs[1])
	if value >= 0x80 && len(refs) > 2 {
		value = value&0x7f | int(refs[2])<<7
	}
	if name >= len(d.symbols) || value >= len(d.symbols) || string(d.symbols[name]) != model.MetricNameLabel ||
		!d.sink.SeriesBySymbols(refs) {
		return false, nil
	}
	if seen := &d.seenMetadata[value]; len(meta) == 0 {
		d.withoutMetadata++
	} else if !bytes.Equal(seen.raw, meta) {
		var m metadataV2
		if m.merge(meta) != nil || m == (metadataV2{}) || d.checkMetadata(m) != nil {
			return false, nil
		}
		if err := d.addMetadataOnce(uint32(value), m); err != nil {
			return false, err
		}
		seen.raw = meta
	}
	if err := d.charge(2*itemCost + refCost*len(refs)); err != nil {
		return false, err
	}
	return true, d.float(sample, true, true)
}

// splitSimpleSeries splits a TimeSeries that has exactly one label reference field, exactly one
// sample and at most one metadata field. ok is false for any other message, and if a field is
// longer than 127 bytes.
func splitSimpleSeries(b []byte) (refs, sample, meta []byte, ok bool) {
	for len(b) >= 2 {
		n := 2 + int(b[1])
		if b[1] >= 0x80 || n > len(b) {
			return nil, nil, nil, false
		}
		switch field := b[2:n]; {
		case b[0] == 0x0a && refs == nil:
			refs = field
		case b[0] == 0x12 && sample == nil:
			sample = field
		case b[0] == 0x2a && meta == nil:
			meta = field
		default:
			return nil, nil, nil, false
		}
		b = b[n:]
	}
	return refs, sample, meta, len(b) == 0 && len(refs) >= 2 && sample != nil
}

// beginSeriesV2 resolves the label references and makes the series the sink's current series. It
// returns false if the series has only metadata, or if it is rejected, which it records. The
// specification requires a sample or histogram in every series, but Prometheus sends exemplars in
// separate series (prometheus#17857).
func (d *decoder) beginSeriesV2(samples int, m metadataV2) (bool, error) {
	if len(d.items) > 0 && !d.typeAndUnit && d.checkMetadata(m) == nil && d.sink.SeriesBySymbols(d.packed) {
		return true, d.metadataV2(m)
	}
	samples = max(samples, 1)
	if err := d.keyV2(); err != nil {
		d.rejected.add(reasonLabels, samples, "%v", err)
		return false, nil
	}
	if err := d.checkMetadata(m); err != nil {
		d.rejected.add(reasonLabels, samples, "parsing metadata for series %s: %v", nameInKey(d.key), err)
		return false, nil
	}
	if d.typeAndUnit {
		if err := d.addTypeAndUnit(m); err != nil {
			d.rejected.add(reasonLabels, samples, "%v", err)
			return false, nil
		}
	}
	if len(d.items) == 0 {
		return false, d.metadataV2(m)
	}
	ok, err := d.beginSeries(d.key, samples)
	if ok && err == nil {
		err = d.metadataV2(m)
	}
	return ok, err
}

// collectItemsV2 buffers the items of a TimeSeries in d.items and its label references in d.refs.
// It returns the number of samples and the metadata.
func (d *decoder) collectItemsV2(b []byte) (samples int, m metadataV2, err error) {
	d.items, d.refs, d.packed = d.items[:0], d.refs[:0], nil
	c := cursor{rest: b}
	for c.next() {
		if c.num == 1 && c.typ == protowire.VarintType {
			if err := d.charge(refCost); err != nil {
				return 0, m, err
			}
			d.refs, d.packed = append(d.refs, uint32(c.val)), nil
			continue
		}
		if c.num > 5 || !c.want(protowire.BytesType) {
			continue
		}
		switch c.num {
		case 1:
			if err = d.charge(refCost * len(c.raw)); err == nil {
				if d.packed = nil; len(d.refs) == 0 {
					d.packed = c.raw
				}
				d.refs, err = unpack(d.refs, c.raw)
			}
		case 5:
			err = m.merge(c.raw)
		default:
			err = d.charge(itemCost + expansionV2[c.num]*len(c.raw))
			d.items = append(d.items, seriesItem{c.num, c.raw})
			if c.num != 4 {
				samples++
			}
		}
		if err != nil {
			return 0, m, err
		}
	}
	return samples, m, c.err
}

// unpack appends the packed varints in b to refs. It is optimized for one- and two-byte values (up
// to 16383), which covers references in practice.
func unpack(refs []uint32, b []byte) ([]uint32, error) {
	n := len(refs)
	refs = slices.Grow(refs, len(b))[:n+len(b)] // Each reference takes at least one byte.
	for i := 0; i < len(b); n++ {
		v := uint32(b[i])
		i++
		if v >= 0x80 {
			if i < len(b) && b[i] < 0x80 {
				v = v&0x7f | uint32(b[i])<<7
				i++
			} else {
				long, size := protowire.ConsumeVarint(b[i-1:])
				if size < 0 {
					return refs[:n], fmt.Errorf("%w: label references: %w", ErrMalformed, protowire.ParseError(size))
				}
				v = uint32(long)
				i += size - 1
			}
		}
		refs[n] = v
	}
	return refs[:n], nil
}

// keyV2 builds the key for the labels in d.refs and stores it in d.key. It checks the size limit as
// it goes, because a two-byte reference may point to a symbol of several megabytes.
func (d *decoder) keyV2() error {
	key, symbols, refs := d.key[:0], d.symbols, d.refs
	if err := d.checkRefs(refs); err != nil {
		return fmt.Errorf("parsing labels for series %v: %w", refs[:min(len(refs), 32)], err)
	}
	for ; len(refs) > 1; refs = refs[2:] {
		name, value := symbols[refs[0]], symbols[refs[1]]
		if len(key)+len(name)+len(value) > d.maxLabel {
			return fmt.Errorf(labelsTooLong, nameInKey(key), d.maxLabel)
		}
		key = seriestable.AppendKey(key, name, value)
	}
	d.key = key
	return nil
}

// checkRefs returns an error unless refs consists of pairs of valid references into the symbol
// table.
func (d *decoder) checkRefs(refs []uint32) error {
	if len(refs)%2 != 0 {
		return fmt.Errorf("%w: invalid labelRefs length %d", errSymbols, len(refs))
	}
	for i := 0; i < len(refs); i += 2 {
		if uint64(max(refs[i], refs[i+1])) >= uint64(len(d.symbols)) {
			return fmt.Errorf("%w: labelRefs %d (name) = %d (value) outside of symbols table (size %d)",
				errSymbols, refs[i], refs[i+1], len(d.symbols))
		}
	}
	return nil
}

// metricName returns the reference in d.refs to the value of the __name__ label.
func (d *decoder) metricName() (ref uint32, ok bool) {
	for i := 0; i < len(d.refs); i += 2 {
		if string(d.symbols[d.refs[i]]) == model.MetricNameLabel {
			return d.refs[i+1], true
		}
	}
	return 0, false
}
