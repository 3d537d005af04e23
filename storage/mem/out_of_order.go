// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package mem

import (
	"cmp"
	"math"
	"slices"
)

// maxRawOOO is the number of out-of-order samples that a series keeps unencoded. Beyond that they
// are encoded into chunks, because raw samples use a lot of memory and make insertion slow.
const maxRawOOO = 128

// outOfOrder holds the samples that were older than the newest sample of their series on arrival.
type outOfOrder struct {
	oooSamples
	commit uint32     // The last commit that changed the samples.
	marked oooSamples // The samples as of the newest Mark, saved before the first later change.
}

type oooSamples struct {
	// samples is in time order. It is only replaced or appended to, so readers can keep using their
	// copy.
	samples []Sample
	// full holds samples that arrived earlier. Each chunk is in time order, but chunks may overlap.
	full []chunk
}

func newOutOfOrder(full []chunk) *outOfOrder { return &outOfOrder{oooSamples: oooSamples{full: full}} }

// add inserts x unless samples already has its timestamp, and returns the number of chunks that it
// created. mark is the last commit included in the newest Mark.
func (l *outOfOrder) add(x Sample, commit, mark uint32) (created int, err error) {
	if l.commit <= mark {
		l.marked = l.oooSamples
	}
	if len(l.samples) >= maxRawOOO && l.commit != commit {
		full, err := encode(l.samples)
		if err != nil {
			return 0, err
		}
		l.full, l.samples = append(l.full, full...), nil
		created = len(full)
	}
	l.commit = commit
	i, exists := slices.BinarySearchFunc(l.samples, x.T, byTime)
	switch {
	case exists:
	case i == len(l.samples):
		l.samples = append(l.samples, x)
	default:
		l.samples = slices.Concat(l.samples[:i], []Sample{x}, l.samples[i:])
	}
	return created, nil
}

// encode encodes samples, which must be in time order, into chunks.
func encode(all []Sample) ([]chunk, error) {
	r := run{maxt: math.MinInt64}
	for _, x := range all {
		// Copy, because a chunk appender may modify the histogram.
		if _, err := r.add(x.copy()); err != nil {
			return nil, err
		}
	}
	r.close()
	return r.extraOrZero().full, nil
}

func byTime(x Sample, t int64) int { return cmp.Compare(x.T, t) }
