// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"encoding/binary"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/tsdb/encoding"
)

// Metadata is the metadata of one metric family.
type Metadata struct {
	Family string
	metadata.Metadata
}

// encodeMetadata appends the content of a metadata section to b.
func encodeMetadata(ms []Metadata, b []byte) []byte {
	b = binary.AppendUvarint(b, uint64(len(ms)))
	for _, m := range ms {
		for _, s := range []string{m.Family, string(m.Type), m.Unit, m.Help} {
			b = AppendString(b, s)
		}
	}
	return b
}

// decodeMetadata decodes the content of a metadata section and appends the result to ms.
func decodeMetadata(p []byte, ms []Metadata) ([]Metadata, error) {
	d := encoding.Decbuf{B: p}
	for n := d.Uvarint(); n > 0 && d.Err() == nil; n-- {
		ms = append(ms, Metadata{ReadString(&d), metadata.Metadata{
			Type: model.MetricType(ReadString(&d)), Unit: ReadString(&d), Help: ReadString(&d),
		}})
	}
	return ms, Done(&d)
}
