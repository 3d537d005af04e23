// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api

import (
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"math"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/deucaliondb/deucalion/api/encoding"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/samplefile"
)

// exportBytes is the size at which a line ends, and at which lines are sent.
const exportBytes = 64 << 10

// exportWriter writes the JSON lines that package samplefile reads. Each line has either floats or
// histograms, start timestamps for all or none, and at most one kind of NaN apart from stale markers.
type exportWriter struct {
	w       io.Writer
	started bool   // Whether anything has been sent.
	lines   []byte // The last one lacks its end, which depends on whether another follows.
	metric  []byte

	// The current line. Each element of its lists ends with a comma.
	values, timestamps, starts []byte
	histograms                 bool
	nan                        uint64 // 0 if it has no NaN.
}

func newExportWriter(w io.Writer) *exportWriter {
	return &exportWriter{w: w}
}

func (e *exportWriter) beginSeries(ls labels.Labels) {
	e.metric = encoding.AppendLabels(e.metric[:0], ls)
}

func (e *exportWriter) add(ctx context.Context, x storage.Sample) error {
	isHistogram := x.H != nil || x.FH != nil
	isNaN := math.IsNaN(x.V) && !value.IsStaleNaN(x.V)
	otherNaN := isNaN && e.nan != 0 && e.nan != math.Float64bits(x.V)
	otherStarts := (x.ST != 0) != (len(e.starts) > 0)
	if isHistogram != e.histograms || otherNaN || otherStarts || len(e.values)+len(e.timestamps) >= exportBytes {
		if err := e.endLine(ctx); err != nil {
			return err
		}
	}
	e.histograms = isHistogram
	e.timestamps = append(appendInteger(e.timestamps, x.T), ',')
	if x.ST != 0 {
		e.starts = append(appendInteger(e.starts, x.ST), ',')
	}
	switch {
	case x.H != nil:
		return e.addHistogram(writev2.FromIntHistogram(0, 0, x.H))
	case x.FH != nil:
		return e.addHistogram(writev2.FromFloatHistogram(0, 0, x.FH))
	case isNaN:
		e.values, e.nan = append(e.values, `"NaN",`...), math.Float64bits(x.V)
	case math.IsNaN(x.V):
		e.values = append(e.values, `null,`...)
	case math.IsInf(x.V, 1):
		e.values = append(e.values, `"Infinity",`...)
	case math.IsInf(x.V, -1):
		e.values = append(e.values, `"-Infinity",`...)
	default:
		e.values = append(encoding.AppendValue(e.values, x.V), ',')
	}
	return nil
}

func appendInteger(b []byte, n int64) []byte {
	if n < 0 {
		return strconv.AppendInt(b, n, 10)
	}
	return encoding.AppendWhole(b, uint64(n))
}

func (e *exportWriter) addHistogram(h writev2.Histogram) error {
	message, err := h.Marshal()
	e.values = append(base64.StdEncoding.AppendEncode(append(e.values, '"'), message), `",`...)
	return err
}

// endLine adds the current line to the others, if it has samples.
func (e *exportWriter) endLine(ctx context.Context) error {
	if len(e.timestamps) == 0 {
		return nil
	}
	if err := e.announceLine(ctx); err != nil {
		return err
	}
	addList := func(name string, elements []byte) {
		e.lines = append(append(append(e.lines, `,"`...), name...), `":[`...)
		e.lines = append(append(e.lines, elements[:len(elements)-1]...), ']')
	}
	e.lines = append(append(e.lines, `{"metric":`...), e.metric...)
	if e.histograms {
		addList("histograms", e.values)
	} else {
		addList("values", e.values)
	}
	addList("timestamps", e.timestamps)
	if len(e.starts) > 0 {
		addList("start_timestamps", e.starts)
	}
	if e.nan != 0 && e.nan != value.NormalNaN {
		e.lines = append(strconv.AppendUint(append(e.lines, `,"nan":"`...), e.nan, 16), '"')
	}
	e.values, e.timestamps, e.starts, e.nan = e.values[:0], e.timestamps[:0], e.starts[:0], 0
	return nil
}

// announceLine ends the previous line as one that is not the last, and sends the lines once there are
// enough.
func (e *exportWriter) announceLine(ctx context.Context) error {
	if len(e.lines) == 0 {
		return nil
	}
	e.lines = append(e.lines, samplefile.LineEnd...)
	if len(e.lines) < exportBytes {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	_, err := e.w.Write(e.lines)
	e.lines, e.started = e.lines[:0], true
	return err
}

// finish ends a complete export. A proxy could hide a broken connection, so an empty line marks the end.
func (e *exportWriter) finish() {
	if len(e.lines) > 0 {
		e.lines = append(e.lines, samplefile.LastLineEnd...)
	}
	_, _ = e.w.Write(append(e.lines, '\n')) // It fails only if the client is gone.
}

// fail ends an export with its error, in place of the lines that have not been sent.
func (e *exportWriter) fail(err error) {
	_, _ = fmt.Fprintf(e.w, "{\"error\":%q}\n", err.Error()) // It fails only if the client is gone.
}
