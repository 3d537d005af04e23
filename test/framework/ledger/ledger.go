// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ledger writes samples to a cluster and records which were sent and which were
// acknowledged. It can then check that a server has every acknowledged sample and no sample that
// was never sent. Each value encodes its series and its position in the series, so the check also
// detects a sample that is stored in the wrong series or at the wrong time.
package ledger

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/prompb"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// Ledger records sent and acknowledged samples. Safe for concurrent use.
type Ledger struct {
	run string // value of the "run" label of all its series

	mu     sync.Mutex // protects the fields below
	series []*series
	acks   []ack
	faults []string // responses that a writer should never get
	tries  map[string]int
	sent   int // number of samples sent
	acked  int
	trace  string        // trace ID of the last acknowledged request
	last   time.Time     // time of the last acknowledgment or of the end of a pause
	gap    time.Duration // longest time without an acknowledgment
}

// series records the samples sent for one series. The k-th sample has the timestamp times[k].
type series struct {
	number int // identifies the series in its sample values
	labels []prompb.Label
	hist   bool
	times  []int64 // unique timestamps in milliseconds; increasing unless Load.Late is set
	acked  []bool
}

// ack is the time span of an acknowledged attempt.
type ack struct{ start, end time.Time }

// New returns an empty ledger; run must differ between ledgers that write to the same cluster.
func New(run string) *Ledger { return &Ledger{run: run, tries: map[string]int{}} }

// Matcher returns a matcher that selects the ledger's series.
func (l *Ledger) Matcher() *prompb.LabelMatcher {
	return &prompb.LabelMatcher{Name: "run", Value: l.run}
}

// add creates a series.
func (l *Ledger) add(hist bool) *series {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := len(l.series)
	kind := "float"
	if hist {
		kind = "histogram"
	}
	s := &series{number: n, hist: hist, labels: client.Labels(
		"__name__", "ledger_"+kind, "n", fmt.Sprint(n), "run", l.run,
	)}
	l.series = append(l.series, s)
	return s
}

// value returns the value of the k-th sample, or its sum if the sample is a histogram.
func (s *series) value(k int) float64 { return float64(s.number)*(1<<32) + float64(k) }

// histogram returns the k-th histogram of a series. Its buckets only grow and none is empty, so
// that a server has no reason to change its representation.
func (s *series) histogram(k int, t int64) prompb.Histogram {
	n := int64(k + 1)
	return prompb.Histogram{
		Count:          &prompb.Histogram_CountInt{CountInt: uint64(n + 2*n + n)},
		Sum:            s.value(k),
		Schema:         1,
		ZeroThreshold:  0.001,
		ZeroCount:      &prompb.Histogram_ZeroCountInt{ZeroCountInt: uint64(n)},
		PositiveSpans:  []prompb.BucketSpan{{Offset: int32(s.number % 7), Length: 2}},
		PositiveDeltas: []int64{2 * n, -n},
		Timestamp:      t,
	}
}

// batch is the content of one request: the samples [from, to) of each of its series.
type batch struct {
	series   []*series
	from, to int
	body     []byte
	trace    string // ID in the exemplar and metadata, or "" if the request has none
}

// next records samples at the given times for all of ss as sent but not acknowledged, and encodes
// them. The series of one writer always advance together, so they have the same number of samples.
func (l *Ledger) next(ss []*series, times []int64, extras bool) (*batch, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	b := &batch{series: ss, from: len(ss[0].times)}
	b.to = b.from + len(times)
	request := make([]prompb.TimeSeries, 0, len(ss))
	for _, s := range ss {
		ts := prompb.TimeSeries{Labels: s.labels}
		for i, t := range times {
			if s.hist {
				ts.Histograms = append(ts.Histograms, s.histogram(b.from+i, t))
			} else {
				ts.Samples = append(ts.Samples, prompb.Sample{Value: s.value(b.from + i), Timestamp: t})
			}
		}
		s.times = append(s.times, times...)
		s.acked = append(s.acked, make([]bool, len(times))...)
		request = append(request, ts)
	}
	l.sent += len(ss) * len(times)
	w := &prompb.WriteRequest{Timeseries: request}
	if extras {
		l.addExtras(b, w)
	}
	var err error
	b.body, err = client.EncodeRequest(w)
	return b, err
}

// acknowledge records that a batch was acknowledged by an attempt that began at start.
func (l *Ledger) acknowledge(b *batch, start time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range b.series {
		for k := b.from; k < b.to; k++ {
			s.acked[k] = true
		}
	}
	l.acked += len(b.series) * (b.to - b.from)
	l.trace = b.trace
	now := time.Now()
	if !l.last.IsZero() {
		l.gap = max(l.gap, now.Sub(l.last))
	}
	l.last = now
	l.acks = append(l.acks, ack{start, now})
}

// resumed prevents a pause of the writers from counting as a gap.
func (l *Ledger) resumed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.last = time.Now()
}

// count records the outcome of an attempt. A non-empty fault describes an unexpected response.
func (l *Ledger) count(outcome, fault string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tries[outcome]++
	if fault != "" && len(l.faults) < 20 {
		l.faults = append(l.faults, fault)
	}
}

// Acks returns the number of acknowledged requests.
func (l *Ledger) Acks() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acks)
}

// Samples returns the number of sent samples and the number of acknowledged samples.
func (l *Ledger) Samples() (sent, acked int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sent, l.acked
}

// AckedSamples returns the number of acknowledged samples.
func (l *Ledger) AckedSamples() int {
	_, acked := l.Samples()
	return acked
}

// AckedSince returns the time of the first acknowledgment of an attempt that began at or after t,
// and whether there is one.
func (l *Ledger) AckedSince(t time.Time) (time.Time, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var first time.Time
	for _, a := range slices.Backward(l.acks) {
		if a.end.Before(t) {
			break
		}
		if !a.start.Before(t) {
			first = a.end
		}
	}
	return first, !first.IsZero()
}

// Faults returns up to 20 responses that were neither successful nor retryable. Connection errors
// are not included.
func (l *Ledger) Faults() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.faults)
}

// Summary returns the counts of samples and attempt outcomes, formatted for a test log.
func (l *Ledger) Summary() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("%d series, %d samples sent, %d acknowledged, attempts %v, longest time without an acknowledged write %s",
		len(l.series), l.sent, l.acked, l.tries, l.gap.Round(time.Millisecond))
}
