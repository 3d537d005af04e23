// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package encoding

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/promql"
	v1 "github.com/prometheus/prometheus/web/api/v1"

	"github.com/deucaliondb/deucalion/query"
)

// This file encodes the result of a range query, as Prometheus does. Formatting the numbers
// can take longer than the query, so it uses all CPUs and formats each timestamp only once.

// minPartBytes is the size from which a part of a response is worth a goroutine.
const minPartBytes = 256 << 10

// matrixPart is the share of a result that one goroutine encodes.
type matrixPart struct {
	series promql.Matrix
	text   []byte // It starts as an empty region of the response.
	room   int    // The size of that region.
	err    error
}

// encodeMatrixResponse encodes resp, whose data has the result m.
func encodeMatrixResponse(resp v1.Response, data v1.QueryData, m promql.Matrix) ([]byte, error) {
	before, after, err := resultEnvelope(resp, data)
	if err != nil {
		return nil, err
	}
	size := int(query.JSONBytes(m))
	n := min(runtime.GOMAXPROCS(0), 1+size/minPartBytes)
	var parts []matrixPart
	for series := range slices.Chunk(m, (len(m)+n-1)/n) {
		parts = append(parts, matrixPart{series: series})
	}

	// Each part is encoded into its own region of the response, and then moved down.
	out := newResponseBuffer(len(before) + size + len(after))
	out = append(out, before...)
	from := len(out)
	var encoders sync.WaitGroup
	for i := range parts {
		part := &parts[i]
		isLast := i == len(parts)-1
		part.room = cap(out) - from
		if !isLast {
			part.room = int(query.JSONBytes(part.series))
		}
		part.text = out[from : from : from+part.room]
		from += part.room
		if isLast {
			part.encode()
		} else {
			encoders.Go(part.encode)
		}
	}
	encoders.Wait()
	// Escaped labels can exceed the estimate. Such a part would overwrite the next one.
	total := len(before) + len(after)
	overflows := false
	for _, part := range parts {
		total += len(part.text)
		overflows = overflows || len(part.text) > part.room
	}
	if overflows {
		out = append(make([]byte, 0, total), out...)
	}
	for _, part := range parts {
		out = append(out, part.text...)
		err = errors.Join(err, part.err)
	}
	return endList(out, after...), err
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

// encode appends each series to p.text, followed by a comma.
func (p *matrixPart) encode() {
	defer func() { // The handler's recovery does not cover other goroutines.
		cause := recover()
		if cause != nil {
			p.err = fmt.Errorf("panic while encoding a result: %v", cause)
		}
	}()
	w := seriesWriters.Get().(*seriesWriter)
	for _, series := range p.series {
		p.text = append(w.appendSeries(p.text, series), ',')
	}
	seriesWriters.Put(w)
}

func (w *seriesWriter) appendSeries(b []byte, series promql.Series) []byte {
	b = AppendLabels(append(b, `{"metric":`...), series.Metric)
	if len(series.Floats) > 0 {
		b = w.appendFloats(append(b, `,"values":[`...), series.Floats)
		b = endList(b, ']')
	}
	if len(series.Histograms) > 0 {
		b = append(b, `,"histograms":[`...)
		for _, p := range series.Histograms {
			b = append(w.histograms.appendPoint(b, p.T, p.H), ',')
		}
		b = endList(b, ']')
	}
	return append(b, '}')
}

// appendFloats appends each point, followed by a comma.
func (w *seriesWriter) appendFloats(b []byte, points []promql.FPoint) []byte {
	var valueStart, valueEnd int // Where b has the text of the previous value.
	for i, p := range points {
		step := &w.steps[i%len(w.steps)]
		if step.t == p.T && step.size > 0 {
			b = append(b, step.text[:step.size]...)
		} else {
			start := len(b)
			b = append(appendTimestamp(append(b, '['), p.T), ',')
			step.t = p.T
			step.size = uint8(copy(step.text[:], b[start:]))
		}
		if i > 0 && math.Float64bits(p.F) == math.Float64bits(points[i-1].F) {
			b = append(b, b[valueStart:valueEnd]...)
			continue
		}
		valueStart = len(b)
		b = append(AppendValue(append(b, '"'), p.F), `"],`...)
		valueEnd = len(b)
	}
	return b
}
