// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
)

var errResponse = errors.New("the response differs from that of Prometheus")

// check returns an error unless Deucalion's response is equivalent to Prometheus's.
func (r panelRequest) check(ours, stock []byte) error {
	equivalent := equivalentResults
	if r.isVariable() {
		equivalent = equivalentLabelValues
	}
	if bytes.Equal(ours, stock) || equivalent(ours, stock) {
		return nil
	}
	return fmt.Errorf("%s %v: %w:\n%.500s\n%.500s", r.path, r.params, errResponse, ours, stock)
}

// equivalentLabelValues accepts a subset, because Prometheus also lists the values of series that
// have no sample in the time range.
func equivalentLabelValues(ours, stock []byte) bool {
	var got, want struct{ Data []string }
	if json.Unmarshal(ours, &got) != nil || json.Unmarshal(stock, &want) != nil {
		return false
	}
	unknown := func(v string) bool { return !slices.Contains(want.Data, v) }
	return len(got.Data) > 0 && !slices.ContainsFunc(got.Data, unknown)
}

type resultSeries struct {
	Metric json.RawMessage
	Value  [2]json.Number
	Values [][2]json.Number

	Histogram, Histograms json.RawMessage
}

// equivalentResults ignores the order of series and rounding errors, because in Prometheus both
// depend on the order in which it reads the series.
func equivalentResults(ours, stock []byte) bool {
	var got, want struct {
		Data            struct{ Result []resultSeries }
		Warnings, Infos []string
	}
	if json.Unmarshal(ours, &got) != nil || json.Unmarshal(stock, &want) != nil {
		return false
	}
	if !slices.Equal(got.Warnings, want.Warnings) || !slices.Equal(got.Infos, want.Infos) {
		return false
	}
	byLabels := func(a, b resultSeries) int { return bytes.Compare(a.Metric, b.Metric) }
	slices.SortFunc(got.Data.Result, byLabels)
	slices.SortFunc(want.Data.Result, byLabels)
	return slices.EqualFunc(got.Data.Result, want.Data.Result, func(a, b resultSeries) bool {
		sameHistograms := bytes.Equal(a.Histogram, b.Histogram) && bytes.Equal(a.Histograms, b.Histograms)
		return byLabels(a, b) == 0 && sameHistograms && equivalentPoints(a.Value, b.Value) && slices.EqualFunc(a.Values, b.Values, equivalentPoints)
	})
}

func equivalentPoints(a, b [2]json.Number) bool {
	if a == b {
		return true
	}
	x, errX := a[1].Float64()
	y, errY := b[1].Float64()
	return errX == nil && errY == nil && a[0] == b[0] && math.Abs(x-y) <= 1e-12*math.Abs(y)
}

func hasSeries(response []byte) bool { return bytes.Contains(response, []byte(`"metric"`)) }
