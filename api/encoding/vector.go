// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"github.com/prometheus/prometheus/promql"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/query"
)

// encodeVectorResponse encodes resp, whose data has the result v, as Prometheus does.
func encodeVectorResponse(resp v1.Response, data v1.QueryData, v promql.Vector) ([]byte, error) {
	before, after, err := resultEnvelope(resp, data)
	if err != nil {
		return nil, err
	}
	w := seriesWriters.Get().(*seriesWriter)
	b := newResponseBuffer(len(before) + int(query.JSONBytes(v)) + len(after))
	b = append(b, before...)
	for _, s := range v {
		b = AppendLabels(append(b, `{"metric":`...), s.Metric)
		if s.H != nil {
			b = w.histograms.appendPoint(append(b, `,"histogram":`...), s.T, s.H)
		} else {
			b = appendTimestamp(append(b, `,"value":[`...), s.T)
			b = appendQuotedValue(append(b, ','), s.F)
			b = append(b, ']')
		}
		b = append(b, "},"...)
	}
	seriesWriters.Put(w)
	return endList(b, after...), nil
}
