// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"context"
	"net/http"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
)

// WriteStarts sends series with start timestamps by remote write 2.0. The start function returns
// the start timestamp of a sample, or 0 for none. A non-2xx status is an error.
func (c *Client) WriteStarts(ctx context.Context, series []prompb.TimeSeries, start func(name string, t int64) int64) error {
	symbols := writev2.NewSymbolTable()
	var r writev2.Request
	for _, from := range series {
		var to writev2.TimeSeries
		name := ""
		for _, l := range from.Labels {
			if l.Name == "__name__" {
				name = l.Value
			}
			to.LabelsRefs = append(to.LabelsRefs, symbols.Symbolize(l.Name), symbols.Symbolize(l.Value))
		}
		for _, x := range from.Samples {
			to.Samples = append(to.Samples, writev2.Sample{Value: x.Value, Timestamp: x.Timestamp, StartTimestamp: start(name, x.Timestamp)})
		}
		for _, h := range from.Histograms {
			st := start(name, h.Timestamp)
			if h.IsFloatHistogram() {
				to.Histograms = append(to.Histograms, writev2.FromFloatHistogram(st, h.Timestamp, h.ToFloatHistogram()))
			} else {
				to.Histograms = append(to.Histograms, writev2.FromIntHistogram(st, h.Timestamp, h.ToIntHistogram()))
			}
		}
		r.Timeseries = append(r.Timeseries, to)
	}
	r.Symbols = symbols.Symbols()
	raw, err := r.Marshal()
	if err != nil {
		return err
	}
	_, err = c.must(ctx, http.MethodPost, "/api/v1/write", http.Header{
		"Content-Encoding": {"snappy"}, "Content-Type": {"application/x-protobuf;proto=io.prometheus.write.v2.Request"},
		"X-Prometheus-Remote-Write-Version": {"2.0.0"},
	}, snappy.Encode(nil, raw))
	return err
}
