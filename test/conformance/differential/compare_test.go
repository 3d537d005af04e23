// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package differential

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
)

// compare returns the differences between the outcomes of Prometheus's engine and ours over the same
// store. Each exception is due to Prometheus's map order.
func compare(q request, want, got outcome) error {
	if want.err != nil || got.err != nil {
		return compareErrors(q, want, got)
	}
	return errors.Join(precisionFor(q).compareValues(want, got), compareAnnotations(q, want, got), compareStats(q, want, got))
}

// compareWithTSDB is like compare if Prometheus's engine has read a stock TSDB. It skips annotations
// and statistics, which depend on reset hints, empty buckets and chunk boundaries.
func compareWithTSDB(q request, want, got outcome) error {
	if want.err != nil || got.err != nil {
		return compareErrors(q, want, got)
	}
	p := precisionFor(q)
	p.anyLayout = true
	return p.compareValues(want, got)
}

func precisionFor(q request) precision {
	return precision{
		anyOrder: q.step == 0 && q.expr.has(shuffled),
		rounded:  q.expr.has(roundingVaries),
	}
}

// quotedSeries matches the label sets in an error about duplicate series.
var quotedSeries = regexp.MustCompile(`\{.*?\}( @ -?\d+)?`)

func compareErrors(q request, want, got outcome) error {
	wantText, gotText := fmt.Sprint(want.err), fmt.Sprint(got.err)
	if q.expr.has(shuffled) {
		wantText, gotText = quotedSeries.ReplaceAllString(wantText, "{}"), quotedSeries.ReplaceAllString(gotText, "{}")
	}
	return errors.Join(differ("error", wantText, gotText), differ("error type", want.errorType(), got.errorType()))
}

var operatorAnnotation = regexp.MustCompile(`for binary operator|during (histogram )?(addition|subtraction)`)

func compareAnnotations(q request, want, got outcome) error {
	normalize := func(all []string) (kept []string) {
		for _, text := range all {
			if q.expr.has(operatorAnnotationsVary) && operatorAnnotation.MatchString(text) {
				continue
			}
			kept = append(kept, text)
		}
		slices.Sort(kept)
		return kept
	}
	return differ("annotations", normalize(want.annotations), normalize(got.annotations))
}

func compareStats(q request, want, got outcome) error {
	w, g := want.stats, got.stats
	errs := []error{differ("TotalSeries", w.TotalSeries, g.TotalSeries)}
	if q.perStepStats {
		errs = append(errs, differ("first step", w.StartTimestamp, g.StartTimestamp), differ("interval", w.Interval, g.Interval))
	}
	errs = append(errs, differ("TotalSamples", w.TotalSamples, g.TotalSamples), differ("TotalSamplesPerStep", w.TotalSamplesPerStep, g.TotalSamplesPerStep))
	errs = append(errs, differ("SamplesRead", w.SamplesRead, g.SamplesRead), differ("SamplesReadPerStep", w.SamplesReadPerStep, g.SamplesReadPerStep))
	if !q.expr.has(peakVaries) {
		errs = append(errs, differ("PeakSamples", w.PeakSamples, g.PeakSamples))
	}
	return errors.Join(errs...)
}

// differ returns an error if want and got are formatted differently.
func differ[T any](subject string, want, got T) error {
	if w, g := fmt.Sprint(want), fmt.Sprint(got); w != g {
		return fmt.Errorf("%s:\n\twant %s\n\tgot  %s", subject, w, g)
	}
	return nil
}
