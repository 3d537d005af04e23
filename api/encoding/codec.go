// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	v1 "github.com/prometheus/prometheus/web/api/v1"
)

// Codec is Prometheus's JSON codec with a buffer that is allocated up front for the
// whole response. A growing buffer would use three times as much memory.
type Codec struct{ v1.JSONCodec }

// Encode implements v1.Codec.
func (c Codec) Encode(resp *v1.Response) ([]byte, error) {
	// Prometheus lists annotations in random order. Sorting makes equal answers equal byte for byte.
	slices.Sort(resp.Warnings)
	slices.Sort(resp.Infos)
	if all, ok := resp.Data.([]string); ok && len(all) > 0 {
		return encodeStrings(*resp, all)
	}
	if all, ok := resp.Data.([]labels.Labels); ok && len(all) > 0 {
		return encodeLabelSets(*resp, all)
	}
	// This is the tree of /api/v1/parse_query. Prometheus's codec would copy the output at each level.
	if _, ok := resp.Data.(map[string]any); ok {
		return json.Marshal(resp)
	}
	data, ok := resp.Data.(*v1.QueryData)
	if !ok {
		return c.JSONCodec.Encode(resp)
	}
	if m, ok := data.Result.(promql.Matrix); ok && len(m) > 0 {
		return encodeMatrixResponse(*resp, *data, m)
	}
	if v, ok := data.Result.(promql.Vector); ok && len(v) > 0 {
		return encodeVectorResponse(*resp, *data, v)
	}
	return c.JSONCodec.Encode(resp)
}

// resultEnvelope encodes resp and its data without the elements of the result. It returns the text
// before and after those elements.
func resultEnvelope(resp v1.Response, data v1.QueryData) (before, after []byte, err error) {
	data.Result = promql.Matrix{}
	resp.Data = &data
	envelope, err := v1.JSONCodec{}.Encode(&resp)
	if err != nil {
		return nil, nil, err
	}
	const marker = `"result":[` // No text of the user precedes it.
	at := bytes.Index(envelope, []byte(marker)) + len(marker)
	return envelope[:at], envelope[at:], nil
}

// endList replaces the comma after the last element of a list with end. The list may be empty.
func endList(b []byte, end ...byte) []byte {
	return append(bytes.TrimSuffix(b, []byte(",")), end...)
}
