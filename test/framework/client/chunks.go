// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"slices"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/storage/remote"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// ReadChunks is like Read, but uses streamed remote read, which also carries start timestamps. It
// also returns the distinct chunk encodings in the response. A server may choose the encodings
// based on userAgent.
func (c *Client) ReadChunks(
	ctx context.Context, userAgent string, mint, maxt int64, matchers ...*prompb.LabelMatcher,
) (Data, []chunkenc.Encoding, error) {
	raw, err := (&prompb.ReadRequest{
		Queries:               []*prompb.Query{{StartTimestampMs: mint, EndTimestampMs: maxt, Matchers: matchers}},
		AcceptedResponseTypes: []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS},
	}).Marshal()
	if err != nil {
		return nil, nil, err
	}
	response, err := c.must(ctx, http.MethodPost, "/api/v1/read", http.Header{
		"Content-Encoding": {"snappy"}, "Content-Type": {"application/x-protobuf"},
		"X-Prometheus-Remote-Read-Version": {"0.1.0"}, "User-Agent": {userAgent},
	}, snappy.Encode(nil, raw))
	if err != nil {
		return nil, nil, err
	}
	data, encodings := Data{}, []chunkenc.Encoding{}
	for frames := remote.NewChunkedReader(bytes.NewReader(response.Body), math.MaxInt32, nil); ; {
		var frame prompb.ChunkedReadResponse
		if err := frames.NextProto(&frame); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, nil, fmt.Errorf("remote read response: %w", err)
		}
		for _, series := range frame.ChunkedSeries {
			key := Key(series.Labels)
			for _, sent := range series.Chunks {
				e := chunkenc.Encoding(sent.Type)
				encodings = append(encodings, e)
				chunk, err := chunkenc.FromData(e, sent.Data)
				if err != nil {
					return nil, nil, fmt.Errorf("remote read response: %w", err)
				}
				it := chunk.Iterator(nil)
				for vt := it.Next(); vt != chunkenc.ValNone; vt = it.Next() {
					if t := it.AtT(); mint <= t && t <= maxt {
						data[key] = append(data[key], SampleOf(it, vt))
					}
				}
				if err := it.Err(); err != nil {
					return nil, nil, fmt.Errorf("remote read response: %s: %w", key, err)
				}
			}
		}
	}
	slices.Sort(encodings)
	return data, slices.Compact(encodings), nil
}

// SampleOf returns the iterator's current sample, whose value type must be vt.
func SampleOf(it chunkenc.Iterator, vt chunkenc.ValueType) Sample {
	var h prompb.Histogram
	switch vt {
	case chunkenc.ValHistogram:
		h = prompb.FromIntHistogram(it.AtHistogram(nil))
	case chunkenc.ValFloatHistogram:
		h = prompb.FromFloatHistogram(it.AtFloatHistogram(nil))
	default:
		t, v := it.At()
		return Sample{T: t, Bits: math.Float64bits(v), ST: it.AtST()}
	}
	return Sample{T: h.Timestamp, Hist: Histogram(&h), ST: it.AtST()}
}

// WithoutStarts returns a copy of d without start timestamps.
func (d Data) WithoutStarts() Data {
	out := Data{}
	for key, samples := range d {
		out[key] = slices.Clone(samples)
		for i := range out[key] {
			out[key][i].ST = 0
		}
	}
	return out
}
