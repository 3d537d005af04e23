// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/deucaliondb/deucalion/storage"
)

// jsonLine is one line of the JSON format, which docs/reference/http-api.md describes.
type jsonLine struct {
	Metric     map[string]string `json:"metric"`
	Timestamps []int64           `json:"timestamps"`
	Starts     []int64           `json:"start_timestamps"`
	Values     []jsonValue       `json:"values"`
	Histograms [][]byte          `json:"histograms"`
	NaN        string            `json:"nan"`
	// Error ends an export that was canceled.
	Error string `json:"error"`

	nan float64 // What "NaN" stands for.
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
	for in.next() {
		if err := line.parse(in.line); err != nil {
			return in.invalid(in.number, err)
		}
		s, err := newSeries(labels.FromMap(line.Metric))
		if err != nil {
			return in.invalid(in.number, err)
		}
		for i := range line.Timestamps {
			x, err := line.sample(i)
			if err != nil {
				return in.invalid(in.number, err)
			}
			if err := in.add(in.number, s, x); err != nil {
				return err
			}
		}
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
	*l = jsonLine{Timestamps: l.Timestamps[:0], Values: l.Values[:0], nan: math.Float64frombits(value.NormalNaN)}
	if err := json.Unmarshal(text, l); err != nil {
		return err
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
