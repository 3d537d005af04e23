// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package client

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/prometheus/prompb"
)

// Sample is a float or histogram sample that can be compared with ==.
type Sample struct {
	T int64 // Timestamp in milliseconds.
	// Bits of the float value, so that NaNs and stale markers compare equal. 0 for a histogram.
	Bits uint64
	Hist string // Canonical form of the histogram. Empty for a float.
	// Start timestamp in milliseconds, or 0 if there is none. Only ReadChunks sets it.
	ST int64 `json:",omitempty"`
}

// String formats the sample for a failure message.
func (s Sample) String() string {
	since := ""
	if s.ST != 0 {
		since = fmt.Sprintf(" since %d", s.ST)
	}
	if s.Hist != "" {
		return fmt.Sprintf("%s @%d%s", s.Hist, s.T, since)
	}
	return fmt.Sprintf("%v (%#x) @%d%s", math.Float64frombits(s.Bits), s.Bits, s.T, since)
}

// Data maps series, formatted by Key, to their samples in timestamp order.
type Data map[string][]Sample

// Key formats labels as {name="value",...}, sorted by name.
func Key(ls []prompb.Label) string {
	ls = slices.Clone(ls)
	slices.SortFunc(ls, func(a, b prompb.Label) int { return cmp.Compare(a.Name, b.Name) })
	var b strings.Builder
	b.WriteByte('{')
	for i, l := range ls {
		if i > 0 {
			b.WriteByte(',')
		}
		fmt.Fprintf(&b, "%s=%q", l.Name, l.Value)
	}
	b.WriteByte('}')
	return b.String()
}

// Histogram formats a histogram in canonical form. It omits the timestamp, and also the counter
// reset hint, because the hint depends on where chunks were cut and not on the data.
func Histogram(h *prompb.Histogram) string {
	c := *h
	c.Timestamp, c.ResetHint = 0, 0
	return c.String()
}

func samplesOf(ts *prompb.TimeSeries) []Sample {
	out := make([]Sample, 0, len(ts.Samples)+len(ts.Histograms))
	for _, s := range ts.Samples {
		out = append(out, Sample{T: s.Timestamp, Bits: math.Float64bits(s.Value)})
	}
	for i := range ts.Histograms {
		h := &ts.Histograms[i]
		out = append(out, Sample{T: h.Timestamp, Hist: Histogram(h)})
	}
	slices.SortStableFunc(out, func(a, b Sample) int { return cmp.Compare(a.T, b.T) })
	return out
}

// Len returns the total number of samples.
func (d Data) Len() int {
	n := 0
	for _, samples := range d {
		n += len(samples)
	}
	return n
}

// Keys returns the series in sorted order.
func (d Data) Keys() []string {
	keys := make([]string, 0, len(d))
	for k := range d {
		keys = append(keys, k)
	}
	slices.Sort(keys)
	return keys
}

// Digest returns a hash over all series and samples. Equal data has equal digests.
func (d Data) Digest() string {
	h := sha256.New()
	for _, key := range d.Keys() {
		fmt.Fprintf(h, "%s\n", key)
		for _, s := range d[key] {
			fmt.Fprintf(h, "%d %d %x %s\n", s.ST, s.T, s.Bits, s.Hist)
		}
	}
	return hex.EncodeToString(h.Sum(nil))
}
