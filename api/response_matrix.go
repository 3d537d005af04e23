// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"

	jsoniter "github.com/json-iterator/go"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/jsonutil"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/query"
)

// This file encodes the result of a range query, with the same bytes as Prometheus. Formatting the
// numbers can take longer than the query, so it uses all CPUs and formats each timestamp only once.

// minPartBytes is the size from which a part of a response is worth a goroutine.
const minPartBytes = 256 << 10

// encodeMatrixResponse encodes resp, whose data has the result m. size estimates the encoding of m.
func encodeMatrixResponse(resp v1.Response, data v1.QueryData, m promql.Matrix, size int64) ([]byte, error) {
	data.Result, resp.Data = promql.Matrix{}, &data
	envelope, err := v1.JSONCodec{}.Encode(&resp)
	if err != nil {
		return nil, err
	}
	const marker = `"result":[` // No text of the user precedes it.
	before, after, _ := bytes.Cut(envelope, []byte(marker))
	n := min(runtime.GOMAXPROCS(0), 1+int(size/minPartBytes))
	parts := slices.Collect(slices.Chunk(m, (len(m)+n-1)/n))

	// Each part is encoded into its own region of the response, and then moved down.
	out := newResponseBuffer(len(envelope) + int(size))
	out = append(append(out, before...), marker...)
	streams, sizes, from := make([]*jsoniter.Stream, len(parts)), make([]int, len(parts)), len(out)
	var encoders sync.WaitGroup
	for i, part := range parts {
		isLast := i == len(parts)-1
		sizes[i] = cap(out) - from
		if !isLast {
			sizes[i] = int(query.JSONBytes(part))
		}
		streams[i] = jsoniter.NewStream(jsoniter.ConfigCompatibleWithStandardLibrary, nil, 0)
		streams[i].SetBuffer(out[from : from : from+sizes[i]])
		from += sizes[i]
		if isLast {
			writeSeries(streams[i], part)
		} else {
			encoders.Go(func() { writeSeries(streams[i], part) })
		}
	}
	encoders.Wait()
	// Escaped labels can exceed the estimate. Such a part would overwrite the next one.
	var total int
	overflows := false
	for i, s := range streams {
		total, overflows = total+len(s.Buffer()), overflows || len(s.Buffer()) > sizes[i]
	}
	if overflows {
		out = append(make([]byte, 0, len(envelope)+total), out...)
	}
	for _, s := range streams {
		out, err = append(out, s.Buffer()...), cmp.Or(err, s.Error)
	}
	return append(bytes.TrimSuffix(out, []byte(",")), after...), err
}

// stepText is the start of the encoding of a point.
type stepText struct {
	t    int64
	text [23]byte
	size uint8
}

// seriesWriter remembers text that repeats between series, and between the graphs of a dashboard.
type seriesWriter struct {
	steps      [2048]stepText // By position in the series, which is the step if it has no gaps.
	histograms histogramWriter
}

var seriesWriters = sync.Pool{New: func() any { return new(seriesWriter) }}

// writeSeries writes each series, followed by a comma.
func writeSeries(s *jsoniter.Stream, m promql.Matrix) {
	defer func() { // The handler's recovery does not cover other goroutines.
		if cause := recover(); cause != nil {
			s.Error = fmt.Errorf("panic while encoding a result: %v", cause)
		}
	}()
	w := seriesWriters.Get().(*seriesWriter)
	for _, series := range m {
		hasFloats, hasHistograms := len(series.Floats) > 0, len(series.Histograms) > 0
		switch {
		case hasFloats == hasHistograms:
			s.WriteVal(series)
		case hasFloats:
			w.writeFloats(s, series)
		default:
			w.histograms.writeSeries(s, series)
		}
		s.WriteMore()
	}
	seriesWriters.Put(w)
}

// writeFloats writes a series that has only floats.
func (w *seriesWriter) writeFloats(s *jsoniter.Stream, series promql.Series) {
	b := appendLabels(append(s.Buffer(), `{"metric":`...), series.Metric, s)
	b = append(b, `,"values":[`...)
	var valueStart, valueEnd int // Where b has the text of the previous value.
	for i, p := range series.Floats {
		step := &w.steps[i%len(w.steps)]
		if step.t == p.T && step.size > 0 {
			b = append(b, step.text[:step.size]...)
		} else {
			s.SetBuffer(append(b, '['))
			jsonutil.MarshalTimestamp(p.T, s)
			s.WriteMore()
			step.t, step.size = p.T, uint8(copy(step.text[:], s.Buffer()[len(b):]))
			b = s.Buffer()
		}
		if i > 0 && math.Float64bits(p.F) == math.Float64bits(series.Floats[i-1].F) {
			b = append(b, b[valueStart:valueEnd]...)
			continue
		}
		valueStart = len(b)
		b = append(appendValue(append(b, '"'), p.F), `"],`...)
		valueEnd = len(b)
	}
	s.SetBuffer(append(b[:len(b)-1], `]}`...))
}
