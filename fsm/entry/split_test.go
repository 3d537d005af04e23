// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"fmt"
	"iter"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

// describe lists the samples of e.
func describe(e *Append) (out []string) {
	for id, x := range e.Known.All() {
		out = append(out, fmt.Sprintf("%d@%d", id, x.T))
	}
	for ref, x := range e.Fresh.All() {
		out = append(out, fmt.Sprintf("%s@%d", e.Series[ref].Labels.Get("s"), x.T))
	}
	return out
}

func noIDs(chunks.HeadSeriesRef) uint64 { return 0 }

// histogramOf returns a histogram whose decoded size is a little more than size.
func histogramOf(size int) *histogram.Histogram {
	return &histogram.Histogram{PositiveBuckets: make([]int64, size/elementBytes)}
}

func TestSampleParts(t *testing.T) {
	for name, test := range map[string]struct {
		times      []int64
		sampleSize int
		created    bool // Whether the series a has an ID after the first part.
		want       [][]string
	}{
		"by time": {
			times: []int64{9, 1, 5}, sampleSize: PartBytes / 7,
			want: [][]string{{"7@1", "7@5", "a@1", "b@1", "a@5", "b@5"}, {"7@9", "a@9", "b@9"}},
		},
		"a timestamp stays whole": {
			times: []int64{1, 9}, sampleSize: PartBytes,
			want: [][]string{{"7@1", "a@1", "b@1"}, {"7@9", "a@9", "b@9"}},
		},
		"by series": {
			times: []int64{1}, sampleSize: MaxDecodedBytes / 2,
			want: [][]string{{"a@1", "b@1"}, {"7@1"}},
		},
		"labels are not repeated": {
			times: []int64{1, 9}, sampleSize: PartBytes, created: true,
			want: [][]string{{"7@1", "a@1", "b@1"}, {"8@9", "7@9", "b@9"}},
		},
	} {
		e := &Append{
			Series: []record.RefSeries{{Ref: 0, Labels: labels.FromStrings("s", "a")}, {Ref: 1, Labels: labels.FromStrings("s", "b")}},
			Claim:  WriteOptions{Term: 3, Values: map[string][]byte{"k": {1}}, Slot: ScrapeSlot{Target: 1, By: 1, Every: 1000}},
		}
		h := histogramOf(test.sampleSize)
		for _, at := range test.times {
			e.Known.Add(7, storage.Sample{T: at, H: h})
			e.Fresh.Add(0, storage.Sample{T: at, H: h})
			e.Fresh.Add(1, storage.Sample{T: at, H: h})
		}
		var got [][]string
		ids := func(index chunks.HeadSeriesRef) uint64 {
			if test.created && index == 0 && len(got) > 0 {
				return 8
			}
			return 0
		}
		claim := e.Claim
		for part := range e.SampleParts(ids) {
			got = append(got, describe(part))
			require.Equal(t, claim, part.Claim, name)
			claim.Values = nil
		}
		require.Equal(t, test.want, got, name)
	}
}

func TestAnnotationParts(t *testing.T) {
	const count = 10
	text := strings.Repeat("x", PartBytes/4)
	e := &Append{Series: []record.RefSeries{{Labels: labels.FromStrings("s", "a")}}}
	for i := range count {
		e.Metadata = append(e.Metadata, Metadata{Family: fmt.Sprint(i, text)})
		e.Fresh.Exemplars = append(e.Fresh.Exemplars, record.RefExemplar{T: int64(i), Labels: labels.FromStrings("l", text)})
	}
	var joined Append
	for _, parts := range []iter.Seq[*Append]{e.MetadataParts(), e.ExemplarParts(noIDs)} {
		for part := range parts {
			require.Less(t, part.AnnotationBytes(), PartBytes+len(text))
			joined.Metadata = append(joined.Metadata, part.Metadata...)
			joined.Fresh.Exemplars = append(joined.Fresh.Exemplars, part.Fresh.Exemplars...)
		}
	}
	require.Equal(t, e.Metadata, joined.Metadata)
	require.Equal(t, e.Fresh.Exemplars, joined.Fresh.Exemplars)
}
