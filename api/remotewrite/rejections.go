// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/fsm"
)

// Reasons for which this package rejects data before it reaches the state machine. They are used as
// values of a metric label.
const (
	reasonLabels         = "invalid_labels"
	reasonTooNew         = "out_of_bounds" // same value as fsm.OutOfBounds
	reasonHistogram      = "invalid_histogram"
	reasonExemplar       = "exemplar"
	reasonUntranslatable = "untranslatable" // OTLP only
	reasonLateDelta      = "late_delta"     // OTLP only

	labelsTooLong = "labels of series %s are too long: more than %d bytes"

	maxExamples = 8   // maximum number of rejections described individually in a response
	maxDetail   = 512 // maximum bytes of a label set in a response
)

// rejections collects the rejected parts of a request, for the response to the sender and the log.
type rejections struct {
	examples []string
	first    map[string]string // the first error for each reason
	counts   map[string]int    // number of rejected samples and exemplars, by reason
	total    int               // sum of the counts passed to add
}

func (r *rejections) clone() rejections {
	return rejections{examples: slices.Clone(r.examples), first: maps.Clone(r.first), counts: maps.Clone(r.counts), total: r.total}
}

// add records n samples rejected for reason. It formats the message only for the first maxExamples
// calls, and for the first call with each reason.
func (r *rejections) add(reason string, n int, format string, args ...any) {
	if r.counts == nil {
		r.counts, r.first = map[string]int{}, map[string]string{}
	}
	r.counts[reason] += n
	r.total += n
	if !r.wantsExample(reason) {
		return
	}
	for i, arg := range args {
		if ls, ok := arg.(labels.Labels); ok {
			args[i] = brief(ls)
		}
	}
	text := fmt.Sprintf(format, args...)
	r.first[reason] = cmp.Or(r.first[reason], text)
	if len(r.examples) < maxExamples {
		r.examples = append(r.examples, text)
	}
}

func (r *rejections) wantsExample(reason string) bool {
	return len(r.examples) < maxExamples || r.first[reason] == ""
}

// addOutcome records the samples that the state machine rejected, using Prometheus's error
// messages. Any advice is put first, because senders log only the first line.
func (r *rejections) addOutcome(o fsm.Outcome) {
	if o.Advice != "" {
		r.examples = slices.Insert(r.examples, 0, o.Advice)
	}
	for _, s := range o.RefusedSamples {
		if r.wantsExample(s.Reason.String()) {
			r.add(s.Reason.String(), 0, "%v for series %v at %d", s.Reason.Err(), s.Labels, s.T)
		}
	}
	if o.Advice != "" {
		r.first[fsm.TooManySeries.String()] += "; " + o.Advice
	}
	for reason, n := range o.Refused {
		r.counts[reason.String()] += n
	}
	if n := o.RefusedExemplars; n > 0 {
		r.add(reasonExemplar, n, "%d exemplars were not stored: their series is unknown or has a newer exemplar "+
			"(see out_of_order_time_window), or storage.exemplars.max_exemplars is 0", n)
	}
}

// hasSamples reports whether anything other than exemplars was rejected.
func (r *rejections) hasSamples() bool {
	_, exemplars := r.counts[reasonExemplar]
	return len(r.counts) > 1 || len(r.counts) == 1 && !exemplars
}

// message returns the response body: the errors for the first few rejections, followed by the
// counts.
func (r *rejections) message(accepted int) string {
	var b strings.Builder
	for _, m := range r.examples {
		b.WriteString(m)
		b.WriteByte('\n')
	}
	b.WriteString("rejected: ")
	for i, reason := range slices.Sorted(maps.Keys(r.counts)) {
		if i > 0 {
			b.WriteString(", ")
		}
		fmt.Fprintf(&b, "%d %s", r.counts[reason], reason)
	}
	fmt.Fprintf(&b, "; written: %d", accepted)
	return b.String()
}

// brief formats ls for an error message. It abbreviates large label sets, which may be megabytes
// long.
func brief(ls labels.Labels) string {
	if ls.ByteSize() <= maxDetail {
		return ls.String()
	}
	name := ls.Get(model.MetricNameLabel)
	return fmt.Sprintf("{__name__=%q, ...}", name[:min(len(name), maxDetail)])
}
