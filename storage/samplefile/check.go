// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package samplefile

import (
	"fmt"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
)

// As seconds, these are the years 2001 to 2096. As milliseconds, they are a few weeks of 1970.
const minSeconds, maxSeconds = 1_000_000_000, 4_000_000_000

// add passes on a sample from the given line, if it is valid. The samples of all formats go through it.
//
// A wrong time is never a defect to skip, because it usually means that the whole input has the wrong
// unit.
func (in *input) add(number int, s *Series, x storage.Sample) error {
	in.samples++
	isHistogram := x.H != nil || x.FH != nil
	switch {
	case s.invalid != nil:
		return in.skip(number, s.invalid)
	case x.T > in.Newest:
		return in.invalid(number, fmt.Errorf("the time %s is in the future; OpenMetrics has timestamps in seconds, "+
			"and the other formats in milliseconds", timeutil.FormatMillis(x.T)))
	case in.seemsInSeconds(x.T):
		return in.invalid(number, in.secondsError(x.T))
	case !storage.ValidTime(x.T):
		return in.invalid(number, fmt.Errorf("the timestamp %d is out of range", x.T))
	case isHistogram && (!x.Valid() || !x.Computable()):
		return in.skip(number, &invalidSeries{invalidHistogram, s.Labels.String()})
	}
	return in.Add(s, x)
}

func (in *input) skip(number int, s *invalidSeries) error {
	if in.Defects == nil {
		return in.invalid(number, fmt.Errorf("%s in %s", s.defect, s.printable()))
	}
	in.Defects.add(number, s)
	return nil
}

// seemsInSeconds reports whether t is likely to have the wrong unit. OpenMetrics declares its unit with
// its last line.
func (in *input) seemsInSeconds(t int64) bool {
	return minSeconds <= t && t < maxSeconds && in.Format != OpenMetrics && !in.Milliseconds
}

func (in *input) secondsError(t int64) error {
	err := fmt.Errorf(`the timestamp %d seems to be in seconds; use milliseconds, or "deucalion import --milliseconds" if %s is meant`,
		t, timeutil.FormatMillis(t))
	if in.Format == Text {
		return fmt.Errorf("%w; %s", err, lacksEndMarker)
	}
	return err
}

// newSeries returns the series with the sorted labels ls, which is invalid if a node would reject it.
func newSeries(ls labels.Labels) *Series {
	name, hasDuplicate := ls.HasDuplicateLabelNames()
	if hasDuplicate && name != "" { // An empty name counts as a duplicate even if it occurs once.
		return newInvalidSeries(duplicateLabel, ls.String())
	}
	ls = ls.WithoutEmpty()
	switch {
	case ls.ByteSize() > storage.MaxLabelBytes:
		return newInvalidSeries(longLabels, ls.String())
	case !ls.Has(model.MetricNameLabel):
		return newInvalidSeries(noMetricName, ls.String())
	case !ls.IsValid(model.UTF8Validation): // The readers have checked the encoding.
		return newInvalidSeries(noLabelName, ls.String())
	}
	return &Series{Labels: ls}
}

func newInvalidSeries(d defect, text string) *Series {
	return &Series{invalid: &invalidSeries{d, text}}
}
