// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"bytes"
	"encoding/json"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// A block with an invalid meta.json makes queries warn and remote reads fail, because it may hold
// samples of this cluster. Its external labels can prove that it does not. They are often intact, as
// in a truncated file or one of a newer version.

// salvageLabels returns the external labels in the invalid meta.json of block id. It returns nil if
// the text is damaged before their end, or describes another block.
func salvageLabels(text []byte, id ulid.ULID) map[string]string {
	var described ulid.ULID
	if !decodeMember(text, &described, "ulid") || described != id {
		return nil
	}
	var labels map[string]string
	if !decodeMember(text, &labels, "thanos", "labels") {
		return nil
	}
	return labels
}

// decodeMember decodes the value at a path of nested JSON objects, and reports whether it has
// succeeded. It ignores the text after that value.
func decodeMember(text []byte, value any, path ...string) bool {
	d := json.NewDecoder(bytes.NewReader(text))
	for _, name := range path {
		if !seekMember(d, name) {
			return false
		}
	}
	return d.Decode(value) == nil
}

// seekMember advances d from the start of an object to the value of the named member.
func seekMember(d *json.Decoder, name string) bool {
	start, err := d.Token()
	if err != nil || start != json.Delim('{') {
		return false
	}
	for d.More() {
		key, err := d.Token()
		if err != nil {
			return false
		}
		if key == name {
			return true
		}
		if err := d.Decode(new(json.RawMessage)); err != nil {
			return false
		}
	}
	return false
}

// belongsToOthers reports whether the external labels of a block are known, and lack one of the
// cluster's labels.
func (id identity) belongsToOthers(labels map[string]string) bool {
	m := &bucket.Meta{Thanos: bucket.Thanos{Labels: labels}}
	_, matches := id.extraLabels(m)
	return len(labels) > 0 && !matches && !id.readsFormer(m)
}
