// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
)

func pointTime(p resultPoint) string { return p.time.Time().UTC().Format("2006-01-02T15:04:05.000Z") }

// printQueryTable prints one row per sample, in the server's order, which a query may have chosen.
func printQueryTable(w io.Writer, result []resultSeries, withTime bool) error {
	columns := func(series, time, value any) []any {
		if withTime {
			return []any{series, time, value}
		}
		return []any{series, value}
	}
	buffered := bufio.NewWriter(w) // The table writes each cell on its own.
	t := cli.NewTable(buffered, columns("SERIES", "TIME", "VALUE")...)
	for _, s := range result {
		name := seriesText(s.labels)
		for _, p := range s.points {
			t.Row(columns(name, pointTime(p), valueText(p))...)
		}
	}
	return errors.Join(t.Flush(), buffered.Flush())
}

// seriesText returns a selector for the series.
func seriesText(metric map[string]string) string {
	ls, name := labels.FromMap(metric), metric[model.MetricNameLabel]
	if !model.LegacyValidation.IsValidMetricName(name) {
		return ls.String()
	}
	return name + strings.TrimPrefix(labels.NewBuilder(ls).Del(model.MetricNameLabel).Labels().String(), "{}")
}

func valueText(p resultPoint) string {
	if p.histogram == nil {
		return p.value
	}
	parts := []string{"count:" + p.histogram.Count, "sum:" + p.histogram.Sum}
	for _, b := range p.histogram.Buckets {
		parts = append(parts, b.interval()+":"+b.count)
	}
	return "{" + strings.Join(parts, ", ") + "}"
}

// printQueryCSV prints one row per sample, with the columns of the web UI's export.
func printQueryCSV(w io.Writer, result []resultSeries) error {
	names := map[string]bool{}
	for _, s := range result {
		for name := range s.labels {
			names[name] = true
		}
	}
	labelNames := slices.Sorted(maps.Keys(names))
	sampleColumns := append([]string{"timestamp", "value"}, histogramColumns(result)...)
	var header []string
	for _, name := range labelNames {
		column := name
		for slices.Contains(sampleColumns, column) || column != name && names[column] {
			column = "label_" + column
		}
		header = append(header, cli.SpreadsheetText(column))
	}
	out := cli.NewCSV(w)
	out.Row(append(header, sampleColumns...))
	for _, s := range result {
		var row []string
		for _, name := range labelNames {
			row = append(row, cli.SpreadsheetText(s.labels[name]))
		}
		for _, p := range s.points {
			row = appendSampleCells(row[:len(labelNames)], p, sampleColumns)
			out.Row(row)
		}
	}
	return out.Flush()
}

func appendSampleCells(row []string, p resultPoint, columns []string) []string {
	value := p.value
	if p.isText {
		value = cli.SpreadsheetText(value)
	}
	var cells map[string]string
	h := p.histogram
	if h != nil {
		cells = map[string]string{"count": h.Count, "sum": h.Sum}
		for _, b := range h.Buckets {
			cells[bucketColumn(b)] = b.count
		}
	}
	row = append(row, pointTime(p), value)
	for _, column := range columns[2:] {
		row = append(row, cells[column])
	}
	return row
}

func bucketColumn(b resultBucket) string { return "bucket " + b.interval() }

// histogramColumns returns the columns for all histograms of the result, or nil if it has none.
func histogramColumns(result []resultSeries) (columns []string) {
	buckets := map[string]resultBucket{}
	for _, s := range result {
		for _, p := range s.points {
			if p.histogram == nil {
				continue
			}
			columns = []string{"count", "sum"}
			for _, b := range p.histogram.Buckets {
				buckets[bucketColumn(b)] = b
			}
		}
	}
	number := func(text string) float64 {
		f, _ := strconv.ParseFloat(text, 64) // The server has formatted it.
		return f
	}
	byBounds := func(a, b string) int {
		x, y := buckets[a], buckets[b]
		return cmp.Or(cmp.Compare(number(x.upper), number(y.upper)), cmp.Compare(number(x.lower), number(y.lower)), cmp.Compare(a, b))
	}
	return append(columns, slices.SortedFunc(maps.Keys(buckets), byBounds)...)
}
