// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"cmp"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
)

// Outcome reports which samples of a Batch were accepted. It reflects the state of the log, so it
// does not depend on the node that received them.
type Outcome struct {
	// Index is the log index of the batch's last entry or, if no entry was needed, an index at
	// which all accepted samples already existed. A read that waits for it sees the whole batch.
	Index uint64
	// Floats, Histograms and Exemplars count the accepted items, including exact retries.
	Floats, Histograms, Exemplars int
	// Refused counts the rejected samples by reason, and RefusedSamples lists them.
	Refused        map[Reason]int
	RefusedSamples []RejectedSample
	// RefusedExemplars counts the exemplars that were not stored because they are out of order
	// beyond the window, the series is unknown, or Settings.MaxExemplars is zero.
	RefusedExemplars int
	// Denied counts the items that deny rules have dropped. They are neither accepted nor rejected.
	Denied Denied
	// Advice is set if samples were rejected as TooManySeries. It names the offender and suggests a
	// remedy.
	Advice string
}

// Join merges the outcome of another batch into o.
func (o *Outcome) Join(x Outcome) {
	o.Index, o.Advice = max(o.Index, x.Index), cmp.Or(o.Advice, x.Advice)
	o.Floats += x.Floats
	o.Histograms += x.Histograms
	o.Exemplars += x.Exemplars
	o.RefusedExemplars += x.RefusedExemplars
	o.Denied.Floats += x.Denied.Floats
	o.Denied.Histograms += x.Denied.Histograms
	o.Denied.Exemplars += x.Denied.Exemplars
	o.RefusedSamples = append(o.RefusedSamples, x.RefusedSamples...)
	for r, n := range x.Refused {
		if o.Refused == nil {
			o.Refused = map[Reason]int{}
		}
		o.Refused[r] += n
	}
}

// RejectedSample is a sample that was rejected.
type RejectedSample struct {
	Labels labels.Labels
	T      int64
	Reason Reason
}

// sampleKey identifies a sample by label hash and timestamp.
type sampleKey struct {
	series uint64
	t      int64
}

func (s RejectedSample) key() sampleKey { return sampleKey{s.Labels.Hash(), s.T} }

// repeatedSample is a sample with the same series and timestamp as an earlier one in the batch. The
// entry contains only the first, whose result also determines the result of this one.
type repeatedSample struct {
	labels labels.Labels
	x      storage.Sample
	same   bool // The value equals that of the first sample.
}

// syntheticSample is a sample that the client did not send, and that the Outcome therefore
// excludes.
type syntheticSample struct {
	sample RejectedSample // Reason is not set.
	x      storage.Sample
	to     *entry.Samples // Section that addStartSamples adds it to; nil if already added.
	ref    chunks.HeadSeriesRef

	carriedAt int64 // Timestamp of the sample whose start time this is.
}

// tally accumulates the Outcome of a Batch.
type tally struct {
	out       Outcome
	synthetic []syntheticSample
	repeats   []repeatedSample
}

// Extra adds a synthetic float sample, one that the client did not send, to the current series. The
// Outcome excludes it, whether or not it is accepted.
func (b *Batch) Extra(t int64, v float64) {
	if b.Denied() {
		b.denial.countSample()
		return
	}
	b.Add(storage.Sample{T: t, V: v})
	b.synthetic = append(b.synthetic, syntheticSample{sample: RejectedSample{Labels: b.Labels(), T: t}, x: storage.Sample{T: t, V: v}})
}

func (t *tally) reject(ls labels.Labels, at int64, r Reason) {
	t.out.RefusedSamples = append(t.out.RefusedSamples, RejectedSample{ls, at, r})
}

// count adds n to the number of accepted samples of x's type.
func (t *tally) count(x storage.Sample, n int) {
	if x.H == nil && x.FH == nil {
		t.out.Floats += n
	} else {
		t.out.Histograms += n
	}
}

// outcome returns the final Outcome. It must be called after all results were collected.
func (t *tally) outcome(advice func() string) Outcome {
	t.countRepeats()
	t.excludeSynthetic()
	for _, s := range t.out.RefusedSamples {
		if t.out.Refused == nil {
			t.out.Refused = map[Reason]int{}
		}
		t.out.Refused[s.Reason]++
	}
	if t.out.Refused[TooManySeries] > 0 {
		t.out.Advice = advice()
	}
	return t.out
}

func (t *tally) countRepeats() {
	if len(t.repeats) == 0 {
		return
	}
	rejected := make(map[sampleKey]Reason, len(t.out.RefusedSamples))
	for _, s := range t.out.RefusedSamples {
		rejected[s.key()] = s.Reason
	}
	for _, x := range t.repeats {
		r := Accepted
		if len(rejected) > 0 {
			r = rejected[RejectedSample{Labels: x.labels, T: x.x.T}.key()]
		}
		switch {
		case r != Accepted:
			t.reject(x.labels, x.x.T, r)
		case x.same:
			t.count(x.x, 1)
		default:
			t.reject(x.labels, x.x.T, Duplicate)
		}
	}
}

func (t *tally) excludeSynthetic() {
	if len(t.synthetic) == 0 {
		return
	}
	left := make(map[sampleKey]int, len(t.synthetic))
	for _, s := range t.synthetic {
		left[s.sample.key()]++
	}
	t.out.RefusedSamples = slices.DeleteFunc(t.out.RefusedSamples, func(s RejectedSample) bool {
		k := s.key()
		if left[k] == 0 {
			return false
		}
		left[k]--
		return true
	})
	for _, s := range t.synthetic {
		if k := s.sample.key(); left[k] > 0 { // The sample was accepted.
			left[k]--
			t.count(s.x, -1)
		}
	}
}
