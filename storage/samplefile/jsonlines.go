// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"

	jsoniter "github.com/json-iterator/go"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	writev2 "github.com/prometheus/prometheus/prompb/io/prometheus/write/v2"

	"github.com/deucaliondb/deucalion/storage"
)

// jsonLine is one line of the JSON format, which docs/reference/http-api.md describes.
type jsonLine struct {
	labels     labels.ScratchBuilder
	timestamps []int64
	starts     []int64
	values     []float64
	histograms []storage.Sample
	nan        uint64 // The bits of "NaN" in values.
	raw        []byte
}

func readJSONLines(in *input) error {
	var line jsonLine
	it := jsoniter.NewIterator(jsoniter.ConfigDefault)
	for in.next() {
		if err := line.parse(it, in.line); err != nil {
			return in.invalid(in.number, err)
		}
		s, err := newSeries(line.labels.Labels())
		if err != nil {
			return in.invalid(in.number, err)
		}
		for i := range line.timestamps {
			if err := in.add(in.number, s, line.sample(i)); err != nil {
				return err
			}
		}
	}
	return nil
}

// LastSample returns the series and the last timestamp of a JSON line.
func LastSample(text []byte) (labels.Labels, int64, error) {
	var line jsonLine
	if err := line.parse(jsoniter.NewIterator(jsoniter.ConfigDefault), text); err != nil {
		return labels.EmptyLabels(), 0, err
	}
	if len(line.timestamps) == 0 {
		return labels.EmptyLabels(), 0, ErrNoSamples
	}
	return line.labels.Labels(), line.timestamps[len(line.timestamps)-1], nil
}

func (l *jsonLine) sample(i int) (x storage.Sample) {
	switch {
	case len(l.histograms) > 0:
		x = l.histograms[i]
	case math.IsNaN(l.values[i]) && !value.IsStaleNaN(l.values[i]):
		x.V = math.Float64frombits(l.nan)
	default:
		x.V = l.values[i]
	}
	x.T = l.timestamps[i]
	if len(l.starts) > 0 {
		x.ST = l.starts[i]
	}
	return x
}

func (l *jsonLine) parse(it *jsoniter.Iterator, text []byte) (err error) {
	l.labels.Reset()
	l.timestamps, l.starts, l.values, l.histograms, l.nan = l.timestamps[:0], l.starts[:0], l.values[:0], nil, value.NormalNaN
	it.ResetBytes(text).Error = nil
	it.ReadObjectCB(func(it *jsoniter.Iterator, field string) bool {
		err = l.parseField(it, field)
		return err == nil && it.Error == nil
	})
	if it.Error != nil {
		return fmt.Errorf("invalid or truncated JSON: %w", it.Error)
	}
	if err != nil {
		return err
	}
	l.labels.Sort()
	it.WhatIsNext()
	samples := len(l.values) + len(l.histograms)
	switch {
	case !errors.Is(it.Error, io.EOF):
		return errors.New("more text follows the object")
	case len(l.values) > 0 && len(l.histograms) > 0:
		return errors.New("it has both values and histograms")
	case samples != len(l.timestamps):
		return fmt.Errorf("it has %d values, but %d timestamps", samples, len(l.timestamps))
	case len(l.starts) > 0 && len(l.starts) != samples:
		return fmt.Errorf("it has %d values, but %d start timestamps", samples, len(l.starts))
	}
	return nil
}

func (l *jsonLine) parseField(it *jsoniter.Iterator, field string) (err error) {
	switch field {
	case "metric":
		it.ReadObjectCB(func(it *jsoniter.Iterator, name string) bool {
			l.labels.Add(name, it.ReadString())
			return true
		})
	case "timestamps":
		l.timestamps = appendIntegers(l.timestamps, it)
	case "start_timestamps":
		l.starts = appendIntegers(l.starts, it)
	case "values":
		return l.parseValues(it)
	case "histograms":
		it.ReadArrayCB(func(it *jsoniter.Iterator) bool {
			err = l.parseHistogram(it.ReadString())
			return err == nil
		})
	case "nan":
		l.nan, err = strconv.ParseUint(it.ReadString(), 16, 64)
		if err != nil || !math.IsNaN(math.Float64frombits(l.nan)) {
			return errors.New("the field nan does not hold the bits of a NaN")
		}
	case "error":
		return fmt.Errorf("the export has failed: %s", it.ReadString())
	default:
		it.Skip()
	}
	return err
}

func appendIntegers(to []int64, it *jsoniter.Iterator) []int64 {
	for it.Error == nil && it.ReadArray() {
		to = append(to, it.ReadInt64())
	}
	return to
}

// parseValues uses strconv, because jsoniter rounds long decimals twice.
func (l *jsonLine) parseValues(it *jsoniter.Iterator) error {
	if it.WhatIsNext() != jsoniter.ArrayValue {
		return errors.New("values is not an array")
	}
	l.raw = it.SkipAndAppendBytes(append(l.raw[:0], ' ')) // The buffer must not be nil.
	list := bytes.TrimSpace(l.raw)
	if it.Error != nil || len(bytes.Trim(list, "[] ")) == 0 {
		return nil
	}
	for text := range bytes.SplitSeq(list[1:len(list)-1], []byte(",")) {
		text = bytes.TrimSpace(text)
		if string(text) == "null" { // VictoriaMetrics stores no other NaN than the stale marker.
			l.values = append(l.values, math.Float64frombits(value.StaleNaN))
			continue
		}
		v, err := strconv.ParseFloat(string(bytes.Trim(text, `"`)), 64)
		if err != nil {
			return fmt.Errorf("value %d is not a number: %s", len(l.values)+1, text)
		}
		l.values = append(l.values, v)
	}
	return nil
}

func (l *jsonLine) parseHistogram(text string) error {
	var h writev2.Histogram
	message, err := base64.StdEncoding.DecodeString(text)
	if err == nil {
		err = h.Unmarshal(message)
	}
	if err != nil {
		return fmt.Errorf("histogram %d: %w", len(l.histograms)+1, err)
	}
	if h.IsFloatHistogram() {
		l.histograms = append(l.histograms, storage.Sample{FH: h.ToFloatHistogram()})
	} else {
		l.histograms = append(l.histograms, storage.Sample{H: h.ToIntHistogram()})
	}
	return nil
}
