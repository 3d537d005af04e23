// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"math"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// stackSamples is the size of a chunk up to which its encoding leaves no garbage.
const stackSamples = 180

// EncodeOptimalXOR encodes at most 255 float samples, in time order, into the smallest XOR chunk
// that the format allows. Because all values are known in advance, it can choose each window to
// suit the values that follow (see run.writeChange). The result is a standard XOR chunk.
func EncodeOptimalXOR(times []int64, values []float64) (chunkenc.Chunk, error) {
	r := run{maxt: math.MinInt64, bytes: allocBytes(initialChunkBytes + len(values))}
	changes := make([]uint64, 0, stackSamples)
	for i := 1; i < len(values); i++ {
		if x := math.Float64bits(values[i]) ^ math.Float64bits(values[i-1]); x != 0 {
			changes = append(changes, x)
		}
	}
	best := optimalWindows(changes, make([]window, 0, stackSamples))
	for i, t := range times {
		if i == 0 {
			r.addFloat(t, values[0])
			continue
		}
		value := math.Float64bits(values[i])
		w := r.addTime(t)
		if x := value ^ r.value; x == 0 {
			r.write(w.bits<<1, w.n+1)
		} else {
			if best[0].first {
				w = r.openWindow(w, best[0].leading, best[0].trailing)
			} else {
				w = w.append(0b10, 2)
			}
			r.writeWindow(w, x)
			best = best[1:]
		}
		r.value = value
	}
	return r.readableChunk(false).open()
}

// window is the XOR window chosen for one changed value.
type window struct {
	leading, trailing uint8
	// Whether the window is declared here rather than reused from the previous change.
	first bool
}

// span is a sequence of changes that share one window, starting at the index from.
type span struct {
	from              int
	before            int // Cost in bits of all earlier changes, plus the declaration of this window.
	leading, trailing uint8
}

func (s *span) width() int { return 64 - int(s.leading) - int(s.trailing) }

// optimalWindows returns the window for each change that minimizes the total number of bits. It
// uses dynamic programming: for each change it finds the best span that ends there, given the best
// encodings of all shorter prefixes. The result uses buf if it fits.
func optimalWindows(changes []uint64, buf []window) []window {
	last := make([]span, 0, stackSamples) // last[i] is the best span that ends with change i.
	open := make([]span, 0, stackSamples) // Spans that may still become the best one.
	bits := 0                             // Lowest cost of the changes so far.
	for i, x := range changes {
		leading, trailing := zeros(x)
		open = append(open, span{i, bits + windowBits, leading, trailing})
		bits, last = math.MaxInt, append(last, span{})
		kept := open[:0]
		for k := range open {
			s := open[k]
			s.leading, s.trailing = min(s.leading, leading), min(s.trailing, trailing)
			if n := s.before + (i+1-s.from)*s.width(); n < bits {
				bits, last[i] = n, s
			}
			// Prune s if the next span is already at least as cheap. That span started later, so
			// its window never gets wider than that of s, and s can never catch up.
			if k+1 < len(open) && open[k+1].before <= s.before+(open[k+1].from-s.from)*s.width() {
				continue
			}
			kept = append(kept, s)
		}
		open = kept
	}
	out := append(buf, make([]window, len(changes))...)
	for end := len(changes); end > 0; {
		s := last[end-1]
		for i := s.from; i < end; i++ {
			out[i] = window{s.leading, s.trailing, i == s.from}
		}
		end = s.from
	}
	return out
}
