// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package parity_test

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/metadata"
	"github.com/prometheus/prometheus/prompb"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"
	"google.golang.org/protobuf/encoding/protowire"
)

// writeRequest is a remote write request of either version.
type writeRequest struct {
	prompb.WriteRequest
	seriesMetadata []metadata.Metadata // One for each series, in version 2.0 only.
}

func decodeWrite(header http.Header, body []byte) (*writeRequest, error) {
	raw, err := snappy.Decode(nil, body)
	if err != nil {
		return nil, err
	}
	out := &writeRequest{}
	if !isV2(header) {
		return out, out.Unmarshal(raw)
	}
	var request writev2.Request
	if err := request.Unmarshal(raw); err != nil {
		return nil, err
	}
	for _, series := range request.Timeseries {
		if err := out.addV2(series, request.Symbols); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func (w *writeRequest) addV2(series writev2.TimeSeries, symbols []string) error {
	var b labels.ScratchBuilder
	ls, err := series.ToLabels(&b, symbols)
	if err != nil {
		return err
	}
	out := prompb.TimeSeries{Labels: prompb.FromLabels(ls, nil)}
	for _, s := range series.Samples {
		out.Samples = append(out.Samples, prompb.Sample{Timestamp: s.Timestamp, Value: s.Value})
	}
	for _, h := range series.Histograms {
		if h.IsFloatHistogram() {
			out.Histograms = append(out.Histograms, prompb.FromFloatHistogram(h.Timestamp, h.ToFloatHistogram()))
		} else {
			out.Histograms = append(out.Histograms, prompb.FromIntHistogram(h.Timestamp, h.ToIntHistogram()))
		}
	}
	for _, encoded := range series.Exemplars {
		e, err := encoded.ToExemplar(&b, symbols)
		if err != nil {
			return err
		}
		out.Exemplars = append(out.Exemplars, prompb.Exemplar{Labels: prompb.FromLabels(e.Labels, nil), Value: e.Value, Timestamp: e.Ts})
	}
	m, err := series.ToMetadata(symbols)
	w.Timeseries, w.seriesMetadata = append(w.Timeseries, out), append(w.seriesMetadata, m)
	return err
}

// confirm sets the response headers that report the whole request as written.
func (w *writeRequest) confirm(header http.Header) {
	counts := map[string]int{}
	for _, s := range w.Timeseries {
		counts["Samples"] += len(s.Samples)
		counts["Histograms"] += len(s.Histograms)
		counts["Exemplars"] += len(s.Exemplars)
	}
	for kind, n := range counts {
		header.Set("X-Prometheus-Remote-Write-"+kind+"-Written", fmt.Sprint(n))
	}
}

// newest returns the highest timestamp of a float sample, or 0.
func (w *writeRequest) newest() (ms int64) {
	for _, series := range w.Timeseries {
		for _, s := range series.Samples {
			ms = max(ms, s.Timestamp)
		}
	}
	return ms
}

func isV2(header http.Header) bool { return strings.Contains(header.Get("Content-Type"), "write.v2") }

// decodeSamples returns only the float samples of a request. It skips the labels, because decoding
// them would make the endpoints the bottleneck on a busy machine.
func decodeSamples(header http.Header, body []byte) (samples []prompb.Sample, err error) {
	raw, err := snappy.Decode(nil, body)
	if err != nil {
		return nil, err
	}
	var seriesField, samplesField protowire.Number = 1, 2
	if isV2(header) {
		seriesField = 5
	}
	err = eachMessage(raw, seriesField, func(series []byte) error {
		return eachMessage(series, samplesField, func(encoded []byte) error {
			samples = append(samples, prompb.Sample{})
			return samples[len(samples)-1].Unmarshal(encoded)
		})
	})
	return samples, err
}

// eachMessage visits the messages in one repeated field of a protobuf message.
func eachMessage(b []byte, field protowire.Number, visit func([]byte) error) error {
	for len(b) > 0 {
		number, _, size := protowire.ConsumeField(b)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if number == field {
			message, _ := protowire.ConsumeBytes(b[protowire.SizeTag(field):])
			if err := visit(message); err != nil {
				return err
			}
		}
		b = b[size:]
	}
	return nil
}
