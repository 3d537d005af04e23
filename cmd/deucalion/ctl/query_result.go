// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/prometheus/common/model"
)

// queryData is the data of a query's response.
type queryData struct {
	ResultType model.ValueType `json:"resultType"`
	Result     json.RawMessage `json:"result"`
}

// resultSeries is a series of any kind of result. A scalar or a string has no labels.
type resultSeries struct {
	labels map[string]string
	points []resultPoint // Oldest first.
}

// resultPoint is a sample. Its numbers keep the server's text, so that no digit changes.
type resultPoint struct {
	time      model.Time
	value     string
	isText    bool
	histogram *resultHistogram
}

type resultHistogram struct {
	Count   string         `json:"count"`
	Sum     string         `json:"sum"`
	Buckets []resultBucket `json:"buckets"`
}

type resultBucket struct {
	boundaries          int
	lower, upper, count string
}

// UnmarshalJSON implements json.Unmarshaler.
func (b *resultBucket) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&b.boundaries, &b.lower, &b.upper, &b.count})
}

// interval returns the bounds of the bucket, such as (0.5,1].
func (b *resultBucket) interval() string {
	opening, closing := "(", ")"
	if b.boundaries == 1 || b.boundaries == 3 {
		opening = "["
	}
	if b.boundaries == 0 || b.boundaries == 3 {
		closing = "]"
	}
	return opening + b.lower + "," + b.upper + closing
}

type floatPoint resultPoint

// UnmarshalJSON implements json.Unmarshaler.
func (p *floatPoint) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&p.time, &p.value})
}

type histogramPoint resultPoint

// UnmarshalJSON implements json.Unmarshaler.
func (p *histogramPoint) UnmarshalJSON(text []byte) error {
	return json.Unmarshal(text, &[]any{&p.time, &p.histogram})
}

func (d *queryData) series() (result []resultSeries, err error) {
	if d.ResultType == model.ValScalar || d.ResultType == model.ValString {
		p := floatPoint{isText: d.ResultType == model.ValString}
		err = json.Unmarshal(d.Result, &p)
		return []resultSeries{{points: []resultPoint{resultPoint(p)}}}, err
	}
	var all []struct {
		Metric     map[string]string `json:"metric"`
		Value      *floatPoint       `json:"value"`
		Values     []floatPoint      `json:"values"`
		Histogram  *histogramPoint   `json:"histogram"`
		Histograms []histogramPoint  `json:"histograms"`
	}
	if err := json.Unmarshal(d.Result, &all); err != nil {
		return nil, err
	}
	for _, s := range all {
		if s.Value != nil {
			s.Values = append(s.Values, *s.Value)
		}
		if s.Histogram != nil {
			s.Histograms = append(s.Histograms, *s.Histogram)
		}
		points := make([]resultPoint, 0, len(s.Values)+len(s.Histograms))
		for _, p := range s.Values {
			points = append(points, resultPoint(p))
		}
		for _, p := range s.Histograms {
			points = append(points, resultPoint(p))
		}
		slices.SortFunc(points, func(a, b resultPoint) int { return cmp.Compare(a.time, b.time) })
		result = append(result, resultSeries{s.Metric, points})
	}
	return result, nil
}
