// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/deucaliondb/deucalion/storage"
)

// How a line of an export ends. Every line but the last announces another, so that an export which is
// cut off between two lines can be told from a complete one.
const (
	LineEnd     = `,"more":true}` + "\n"
	LastLineEnd = "}\n"
)

// maxLineElements limits the memory of a decoded line. With timestamps of this century, a line reaches
// maxJSONLineBytes first.
const maxLineElements = maxJSONLineBytes / 8

var errJSONLineTooLong = fmt.Errorf("the line exceeds %d MiB or %d samples; export from VictoriaMetrics with max_rows_per_line",
	maxJSONLineBytes>>20, maxLineElements/2)

// jsonLine is one line of the JSON format, which api/openapi.yaml describes under /export.
type jsonLine struct {
	Metric     map[string]string `json:"metric"`
	Timestamps []int64           `json:"timestamps"`
	Starts     []int64           `json:"start_timestamps"`
	Values     []jsonValue       `json:"values"`
	Histograms [][]byte          `json:"histograms"`
	NaN        string            `json:"nan"`
	More       bool              `json:"more"`
	// Error ends an export that was canceled.
	Error string `json:"error"`

	nan    float64 // What "NaN" stands for.
	series *Series
}

// jsonValue is a number, the name of one in quotes, or null for a stale marker. VictoriaMetrics writes
// null for any NaN, but stores no other.
type jsonValue float64

// UnmarshalJSONFrom implements json.UnmarshalerFrom.
func (v *jsonValue) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	text, err := d.ReadValue()
	if err != nil {
		return err
	}
	switch text.Kind() {
	case 'n':
		*v = jsonValue(math.Float64frombits(value.StaleNaN))
		return nil
	case '"':
		text = text[1 : len(text)-1]
	}
	f, err := strconv.ParseFloat(string(text), 64)
	*v = jsonValue(f)
	return err
}

func readJSONLines(in *input) error {
	var line jsonLine
	number := 0
	for in.next() {
		number = in.number
		if err := line.parse(in.line); err != nil {
			return in.invalid(number, err)
		}
		for i := range line.Timestamps {
			x, err := line.sample(i)
			if err != nil {
				return in.invalid(number, err)
			}
			if err := in.add(number, line.series, x); err != nil {
				return err
			}
		}
	}
	endsWithEmptyLine := in.number > number
	if in.err == nil && line.More && !endsWithEmptyLine {
		return in.invalid(number, errors.New(`the export is cut off, because its last line has "more":true; `+
			"repeat the export, or append an empty line if you have removed lines on purpose"))
	}
	return nil
}

// LastSample returns the series and the last timestamp of a JSON line.
func LastSample(text []byte) (labels.Labels, int64, error) {
	var line jsonLine
	if err := line.parse(text); err != nil {
		return labels.EmptyLabels(), 0, err
	}
	if len(line.Timestamps) == 0 {
		return labels.EmptyLabels(), 0, ErrNoSamples
	}
	return labels.FromMap(line.Metric), line.Timestamps[len(line.Timestamps)-1], nil
}

func (l *jsonLine) parse(text []byte) error {
	if len(text) > maxLineElements && bytes.Count(text, []byte(",")) > maxLineElements {
		return errJSONLineTooLong
	}
	err := l.decode(text)
	if err != nil {
		err = l.decodeLeniently(text)
	}
	if err != nil {
		return explainJSONError(text, err)
	}
	if l.NaN != "" {
		bits, _ := strconv.ParseUint(l.NaN, 16, 64) // The check below rejects 0.
		l.nan = math.Float64frombits(bits)
	}
	samples := len(l.Values) + len(l.Histograms)
	switch {
	case l.Error != "":
		return fmt.Errorf("the export has failed: %s", l.Error)
	case !math.IsNaN(l.nan):
		return errors.New("the field nan does not hold the bits of a NaN")
	case len(l.Values) > 0 && len(l.Histograms) > 0:
		return errors.New("it has both values and histograms")
	case samples != len(l.Timestamps):
		return fmt.Errorf("it has %d values, but %d timestamps", samples, len(l.Timestamps))
	case len(l.Starts) > 0 && len(l.Starts) != samples:
		return fmt.Errorf("it has %d values, but %d start timestamps", samples, len(l.Starts))
	}
	return nil
}

func explainJSONError(text []byte, err error) error {
	if string(text) == "{" {
		return errors.New(`the line has only "{", so the input is cut off or indented; each object must be on one line, as "jq -c" writes it`)
	}
	isOpen := bytes.HasPrefix(text, []byte("{")) && !bytes.HasSuffix(text, []byte("}"))
	if isOpen || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("the line is cut off, so repeat the export or the copy: %w", err)
	}
	return err
}

func (l *jsonLine) decode(text []byte, options ...json.Options) error {
	*l = jsonLine{Timestamps: l.Timestamps[:0], Values: l.Values[:0], nan: math.Float64frombits(value.NormalNaN)}
	if err := json.Unmarshal(text, l, options...); err != nil {
		return err
	}
	for name, v := range l.Metric {
		if len(name)+len(v) > storage.MaxLabelBytes { // FromMap panics on a huge label.
			l.series = newInvalidSeries(longLabels, fmt.Sprint(l.Metric))
			return nil
		}
	}
	l.series = newSeries(labels.FromMap(l.Metric))
	return nil
}

// decodeLeniently decodes a line that is not strictly JSON. VictoriaMetrics exports the bytes of labels
// unchecked, and its older versions do not quote infinities.
func (l *jsonLine) decodeLeniently(text []byte) error {
	text = quoteInfinities(text)
	strictErr := l.decode(text)
	if strictErr == nil {
		return nil
	}
	lenient := json.JoinOptions(jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	if err := l.decode(text, lenient); err != nil {
		return err
	}
	var raw struct {
		Metric jsontext.Value `json:"metric"`
	}
	_ = json.Unmarshal(text, &raw, lenient) // It has just been decoded.
	switch {
	case raw.Metric == nil || raw.Metric.IsValid():
		return strictErr
	case raw.Metric.IsValid(jsontext.AllowDuplicateNames(true)):
		l.series = newInvalidSeries(duplicateLabel, string(raw.Metric))
	default:
		l.series = newInvalidSeries(notUTF8, string(raw.Metric))
	}
	return nil
}

var valuesStart = regexp.MustCompile(`"values"\s*:\s*\[`)

// quoteInfinities returns a line with quotes around the values that lack them, such as +Inf and NaN.
func quoteInfinities(text []byte) []byte {
	match := valuesStart.FindIndex(text)
	if match == nil {
		return text
	}
	values, rest, _ := bytes.Cut(text[match[1]:], []byte("]"))
	if !bytes.ContainsAny(values, "IN") {
		return text
	}
	quoted := append(make([]byte, 0, len(text)), text[:match[1]]...)
	for v := range bytes.SplitSeq(values, []byte(",")) {
		v = bytes.TrimSpace(v)
		if slices.Contains([]string{"Inf", "Infinity", "NaN"}, string(bytes.TrimLeft(v, "+-"))) {
			v = slices.Concat([]byte(`"`), v, []byte(`"`))
		}
		quoted = append(append(quoted, v...), ',')
	}
	return append(append(quoted[:len(quoted)-1], ']'), rest...)
}

func (l *jsonLine) sample(i int) (storage.Sample, error) {
	x := storage.Sample{T: l.Timestamps[i]}
	if len(l.Starts) > 0 {
		x.ST = l.Starts[i]
	}
	if len(l.Values) > 0 {
		x.V = float64(l.Values[i])
		if math.IsNaN(x.V) && !value.IsStaleNaN(x.V) {
			x.V = l.nan
		}
		return x, nil
	}
	var h writev2.Histogram
	if err := h.Unmarshal(l.Histograms[i]); err != nil {
		return x, fmt.Errorf("histogram %d: %w", i+1, err)
	}
	if h.IsFloatHistogram() {
		x.FH = h.ToFloatHistogram()
	} else {
		x.H = h.ToIntHistogram()
	}
	return x, nil
}
