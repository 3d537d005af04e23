// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package thanos

import (
	"iter"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/deucaliondb/deucalion/api/httpapi"
	"github.com/deucaliondb/deucalion/api/querypb"
)

// maxQueryWarnings is the limit of /api/v1.
const maxQueryWarnings = 10

// queryResponse sends the result of a call of the Thanos Query API.
type queryResponse struct {
	out       queryStream
	batchSize int64          // A client that asks for less than 2 may not know batches, and would skip them.
	postponed []labels.Label // Added to each series.
}

func (r queryResponse) sendResult(query promql.Query, result *promql.Result) error {
	// Infos are dropped, because Thanos would show them as warnings.
	warnings, _ := result.Warnings.AsStrings(query.String(), maxQueryWarnings, 0)
	for _, text := range warnings {
		if err := r.out.Send(&querypb.QueryResponse{Warning: strings.ToValidUTF8(text, "\uFFFD")}); err != nil {
			return err
		}
	}
	var (
		buffer prompb.TimeSeries
		batch  [][]byte
		bytes  int
	)
	builder := labels.NewBuilder(labels.EmptyLabels())
	for series := range seriesOf(result.Value) {
		builder.Reset(series.Metric)
		for _, l := range r.postponed {
			builder.Set(l.Name, l.Value)
		}
		series.Metric = builder.Labels()
		encoded, err := marshalSeries(series, &buffer)
		if err != nil {
			return err
		}
		batch, bytes = append(batch, encoded), bytes+len(encoded)
		if int64(len(batch)) >= r.batchSize || bytes >= httpapi.StallBytes {
			if err := r.sendSeries(batch); err != nil {
				return err
			}
			batch, bytes = nil, 0
		}
	}
	if err := r.sendSeries(batch); err != nil {
		return err
	}
	samples := query.Stats().Samples
	return r.out.Send(&querypb.QueryResponse{Stats: &querypb.QueryStats{SamplesTotal: samples.TotalSamples, PeakSamples: int64(samples.PeakSamples)}})
}

func (r queryResponse) sendSeries(batch [][]byte) error {
	switch len(batch) {
	case 0:
		return nil
	case 1:
		return r.out.Send(&querypb.QueryResponse{Series: batch[0]})
	}
	return r.out.Send(&querypb.QueryResponse{Batch: &querypb.QueryBatch{Series: batch}})
}

// seriesOf returns the series of a matrix, vector or scalar. A scalar is a series without labels.
func seriesOf(value parser.Value) iter.Seq[promql.Series] {
	switch v := value.(type) {
	case promql.Matrix:
		return slices.Values(v)
	case promql.Scalar:
		value = promql.Vector{{T: v.T, F: v.V}}
	}
	return func(yield func(promql.Series) bool) {
		for _, sample := range value.(promql.Vector) {
			series := promql.Series{Metric: sample.Metric}
			if sample.H != nil {
				series.Histograms = []promql.HPoint{{T: sample.T, H: sample.H}}
			} else {
				series.Floats = []promql.FPoint{{T: sample.T, F: sample.F}}
			}
			if !yield(series) {
				return
			}
		}
	}
}

// marshalSeries encodes s, reusing the slices of buffer.
func marshalSeries(s promql.Series, buffer *prompb.TimeSeries) ([]byte, error) {
	buffer.Labels = prompb.FromLabels(s.Metric, buffer.Labels)
	buffer.Samples, buffer.Histograms = buffer.Samples[:0], buffer.Histograms[:0]
	for _, p := range s.Floats {
		buffer.Samples = append(buffer.Samples, prompb.Sample{Timestamp: p.T, Value: p.F})
	}
	for _, p := range s.Histograms {
		buffer.Histograms = append(buffer.Histograms, prompb.FromFloatHistogram(p.T, p.H))
	}
	return buffer.Marshal()
}
