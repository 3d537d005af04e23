// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
)

// defect is why a node would reject a sample whose line is otherwise complete and well-formed.
type defect string

const (
	notUTF8          defect = "a label that is not UTF-8"
	duplicateLabel   defect = "a label name that occurs twice"
	noLabelName      defect = "a label without a name"
	noMetricName     defect = "no metric name"
	longLabels       defect = "more than 1 MiB of labels"
	invalidHistogram defect = "an invalid histogram"
)

// maxCountedSeries limits the memory for telling the series with one defect apart.
const maxCountedSeries = 100_000

type invalidSeries struct {
	defect defect
	text   string // The labels, in any notation and encoding.
}

// printable returns the start of the labels, with escapes for invalid and invisible characters.
func (s *invalidSeries) printable() string {
	quoted := strconv.Quote(s.text[:min(len(s.text), 500)])
	return strings.ReplaceAll(quoted[1:len(quoted)-1], `\"`, `"`)
}

// Defects counts the samples that Read has skipped. The zero value is ready for use.
type Defects struct {
	counts map[defect]*defectCount
}

type defectCount struct {
	samples int
	series  map[uint64]bool // By the hash of their text.
	last    *invalidSeries
	example string
}

func (d *Defects) add(number int, s *invalidSeries) {
	if d.counts == nil {
		d.counts = map[defect]*defectCount{}
	}
	count := d.counts[s.defect]
	if count == nil {
		count = &defectCount{series: map[uint64]bool{}, example: fmt.Sprintf("%s in line %d", s.printable(), number)}
		d.counts[s.defect] = count
	}
	count.samples++
	if s != count.last && len(count.series) < maxCountedSeries {
		count.series[xxhash.Sum64String(s.text)] = true
	}
	count.last = s
}

// Describe returns one sentence for each kind of defect, with its counts and an example.
func (d *Defects) Describe() (sentences []string) {
	for _, kind := range slices.Sorted(maps.Keys(d.counts)) {
		count := d.counts[kind]
		series := strconv.Itoa(len(count.series))
		if len(count.series) == maxCountedSeries {
			series = "at least " + series
		}
		sentences = append(sentences, fmt.Sprintf("%d samples of %s series have %s, such as %s", count.samples, series, kind, count.example))
	}
	return sentences
}
