// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/deucaliondb/deucalion/fsm/seriestable"
)

// maxMetadataBytes limits the combined size of a metric's name, help and unit. Longer metadata is
// dropped, because in version 2 a few bytes of references could otherwise copy a symbol of several
// megabytes many times.
const maxMetadataBytes = 64 << 10

// metadataV1 decodes one MetricMetadata message.
func (d *decoder) metadataV1(b []byte) error {
	var m prompb.MetricMetadata
	if err := m.Unmarshal(b); err != nil {
		return fmt.Errorf("%w: metadata: %w", ErrMalformed, err)
	}
	return d.addMetadata(strings.ToValidUTF8(m.MetricFamilyName, "\uFFFD"), metricType(int32(m.Type)), m.Help, m.Unit)
}

// addMetadata passes metadata to the sink unless it is too long. It copies the strings, which may
// alias the request body.
func (d *decoder) addMetadata(family string, t model.MetricType, help, unit string) error {
	size := len(family) + len(help) + len(unit)
	if family == "" || size > maxMetadataBytes {
		return nil
	}
	if err := d.charge(itemCost + size); err != nil {
		return err
	}
	d.sink.Metadata(strings.Clone(family), metadata.Metadata{
		Type: t,
		Help: strings.ToValidUTF8(strings.Clone(help), "\uFFFD"),
		Unit: strings.ToValidUTF8(strings.Clone(unit), "\uFFFD"),
	})
	return nil
}

// metadataV2 is the Metadata message of a series of version 2.
type metadataV2 struct {
	typ        int32
	help, unit uint32 // references into the symbol table
}

// merge decodes one Metadata message into m. As usual in protobuf, repeated messages are merged.
func (m *metadataV2) merge(b []byte) error {
	c := cursor{rest: b}
	for c.next() {
		switch {
		case c.num == 1 && c.want(protowire.VarintType):
			m.typ = int32(c.val)
		case c.num == 3 && c.want(protowire.VarintType):
			m.help = uint32(c.val)
		case c.num == 4 && c.want(protowire.VarintType):
			m.unit = uint32(c.val)
		}
	}
	return c.err
}

// checkMetadata returns an error if a reference in m is outside the symbol table.
func (d *decoder) checkMetadata(m metadataV2) error {
	size := max(uint64(len(d.symbols)), 1) // Reference 0 means "none", even without a symbol table.
	if uint64(m.unit) >= size {
		return fmt.Errorf("%w: metadata unit_ref %d outside of symbols table (size %d)", errSymbols, m.unit, len(d.symbols))
	}
	if uint64(m.help) >= size {
		return fmt.Errorf("%w: metadata help_ref %d outside of symbols table (size %d)", errSymbols, m.help, len(d.symbols))
	}
	return nil
}

// addTypeAndUnit adds the type and unit from m to the key of the current series, replacing any
// __type__ and __unit__ labels from the sender. It does nothing if m has neither a type nor a unit.
func (d *decoder) addTypeAndUnit(m metadataV2) error {
	t, unit := metricType(m.typ), []byte(nil)
	if m.unit > 0 {
		unit = d.symbols[m.unit]
	}
	if t == model.MetricTypeUnknown && len(unit) == 0 {
		return nil
	}
	kept := d.refs[:0]
	for pair := range slices.Chunk(d.refs, 2) {
		if name := string(d.symbols[pair[0]]); name != model.MetricTypeLabel && name != model.MetricUnitLabel {
			kept = append(kept, pair...)
		}
	}
	if len(kept) < len(d.refs) {
		d.refs = kept
		if err := d.keyV2(); err != nil {
			return err
		}
	}
	// As in keyV2, check the size first, because many series may refer to the same long unit.
	if len(d.key)+len(unit) > d.maxLabel {
		return fmt.Errorf(labelsTooLong, nameInKey(d.key), d.maxLabel)
	}
	if t != model.MetricTypeUnknown {
		d.key = seriestable.AppendKey(d.key, []byte(model.MetricTypeLabel), []byte(t))
	}
	if len(unit) > 0 {
		d.key = seriestable.AppendKey(d.key, []byte(model.MetricUnitLabel), unit)
	}
	return nil
}

// metadataV2 passes the metadata of the series in d.refs to the sink, unless this request has
// already done so.
func (d *decoder) metadataV2(m metadataV2) error {
	if m == (metadataV2{}) {
		return nil
	}
	ref, ok := d.metricName()
	if !ok {
		return nil
	}
	return d.addMetadataOnce(ref, m)
}

// seenMetadata is metadata that has been passed to the sink.
type seenMetadata struct {
	metadataV2
	raw []byte // encoded message, if known
}

// addMetadataOnce passes m to the sink for the metric whose name is the symbol ref, unless it is
// the metric's last seen metadata.
func (d *decoder) addMetadataOnce(ref uint32, m metadataV2) error {
	if d.seenMetadata[ref].metadataV2 == m {
		return nil
	}
	d.seenMetadata[ref] = seenMetadata{metadataV2: m}
	t := metricType(m.typ)
	return d.addMetadata(family(yoloString(d.symbols[ref]), t), t, yoloString(d.symbols[m.help]), yoloString(d.symbols[m.unit]))
}

// metricType converts the metric type enum, which has the same values in both versions.
func metricType(t int32) model.MetricType {
	m := writev2.TimeSeries{Metadata: writev2.Metadata{Type: writev2.Metadata_MetricType(t)}}
	known, _ := m.ToMetadata([]string{""}) // This can fail only on references, and there are none.
	return known.Type
}

// family returns the metric family under which /api/v1/metadata lists the series called name.
// Version 2 sends the metadata of a classic histogram or summary with each of its series, whereas
// Prometheus keeps it once per family.
func family(name string, t model.MetricType) string {
	var suffixes []string
	switch t {
	case model.MetricTypeHistogram:
		suffixes = []string{"_bucket", "_sum", "_count"}
	case model.MetricTypeGaugeHistogram:
		suffixes = []string{"_bucket", "_gsum", "_gcount"}
	case model.MetricTypeSummary:
		suffixes = []string{"_sum", "_count"}
	}
	for _, s := range suffixes {
		if base, ok := strings.CutSuffix(name, s); ok && base != "" {
			return base
		}
	}
	return name
}
