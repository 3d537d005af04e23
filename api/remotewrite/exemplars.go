// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"fmt"
	"math"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"github.com/prometheus/prometheus/storage"
	"google.golang.org/protobuf/encoding/protowire"
)

// maxExemplarBytes limits the size of an exemplar's labels before they are built: 128 characters of
// at most 4 bytes each.
const maxExemplarBytes = 4 * exemplar.ExemplarMaxLabelSetLength

func (d *decoder) exemplarV1(b []byte, ok bool) error {
	var e exemplar.Exemplar
	size := 0
	d.builder.Reset()
	c := cursor{rest: b}
	for c.next() {
		switch {
		case c.num == 1 && c.want(protowire.BytesType):
			name, value, err := label(c.raw)
			if err != nil {
				return err
			}
			size += len(name) + len(value)
			if size <= maxExemplarBytes {
				d.builder.Add(yoloString(name), yoloString(value))
			}
		case c.num == 2 && c.want(protowire.Fixed64Type):
			e.Value = math.Float64frombits(c.val)
		case c.num == 3 && c.want(protowire.VarintType):
			e.Ts, e.HasTs = int64(c.val), c.val != 0
		}
	}
	switch {
	case c.err != nil || !ok:
	case size > maxExemplarBytes:
		d.badExemplar(storage.ErrExemplarLabelLength)
	default:
		d.builder.Sort()
		e.Labels = d.builder.Labels()
		d.exemplar(e)
	}
	return c.err
}

func (d *decoder) exemplarV2(b []byte, ok bool) error {
	var e writev2.Exemplar
	if err := e.Unmarshal(b); err != nil {
		return fmt.Errorf("%w: exemplar: %w", ErrMalformed, err)
	}
	if !ok {
		return nil
	}
	if err := d.checkRefs(e.LabelsRefs); err != nil {
		d.badExemplar(err)
		return nil
	}
	size := 0
	d.builder.Reset()
	for i := 0; i < len(e.LabelsRefs) && size <= maxExemplarBytes; i += 2 {
		name, value := d.symbols[e.LabelsRefs[i]], d.symbols[e.LabelsRefs[i+1]]
		d.builder.Add(yoloString(name), yoloString(value))
		size += len(name) + len(value)
	}
	if size > maxExemplarBytes {
		d.badExemplar(storage.ErrExemplarLabelLength)
		return nil
	}
	d.builder.Sort()
	d.exemplar(exemplar.Exemplar{Labels: d.builder.Labels(), Value: e.Value, Ts: e.Timestamp, HasTs: e.Timestamp != 0})
	return nil
}

// exemplar validates e and passes it to the sink. Exemplars in the future are rejected, because
// they would make all later exemplars of the series out of order.
func (d *decoder) exemplar(e exemplar.Exemplar) {
	err := validateExemplarLabels(e.Labels)
	switch {
	case err != nil:
		d.badExemplar(err)
	case e.Ts > d.rejectAfter:
		d.badExemplar(storage.ErrOutOfBounds)
	case e.Ts > d.acceptUpTo:
		d.clockSkew = true
	default:
		d.sink.Exemplar(e)
	}
}

func (d *decoder) badExemplar(err error) {
	d.rejected.add(reasonExemplar, 1, "exemplar for series %v: %v", d.sink.Labels(), err)
}

func validateExemplarLabels(ls labels.Labels) error {
	runes := 0
	return ls.Validate(func(l labels.Label) error {
		runes += utf8.RuneCountInString(l.Name) + utf8.RuneCountInString(l.Value)
		if runes > exemplar.ExemplarMaxLabelSetLength {
			return storage.ErrExemplarLabelLength
		}
		return nil
	})
}
