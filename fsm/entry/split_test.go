// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package entry

import (
	"fmt"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/record"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage"
)

// describe lists the samples and exemplars of e.
func describe(e *Append) (out []string) {
	for id, x := range e.Known.All() {
		out = append(out, fmt.Sprintf("%d@%d", id, x.T))
	}
	for ref, x := range e.Fresh.All() {
		out = append(out, fmt.Sprintf("%s@%d", e.Series[ref].Labels.Get("s"), x.T))
	}
	for _, x := range e.Fresh.Exemplars {
		out = append(out, "exemplar of "+e.Series[x.Ref].Labels.Get("s"))
	}
	return out
}

func TestHalve(t *testing.T) {
	for name, test := range map[string]struct {
		times         []int64
		first, second []string
	}{
		"by time":   {[]int64{1, 9}, []string{"7@1", "a@1", "b@1"}, []string{"7@9", "a@9", "b@9", "exemplar of a"}},
		"by series": {[]int64{1}, []string{"a@1", "b@1"}, []string{"7@1", "exemplar of a"}},
	} {
		e := &Append{
			Series: []record.RefSeries{{Ref: 0, Labels: labels.FromStrings("s", "a")}, {Ref: 1, Labels: labels.FromStrings("s", "b")}},
			Claim:  WriteOptions{Term: 3, Values: map[string][]byte{"k": {1}}, Slot: ScrapeSlot{Target: 1, By: 1, Every: 1000}},
		}
		e.Fresh.Exemplars = []record.RefExemplar{{Ref: 0, T: 1}}
		for _, at := range test.times {
			e.Known.Add(7, storage.Sample{T: at})
			e.Fresh.Add(0, storage.Sample{T: at})
			e.Fresh.Add(1, storage.Sample{T: at})
		}
		first, second, ok := e.Halve()
		require.True(t, ok, name)
		require.Equal(t, test.first, describe(first), name)
		require.Equal(t, test.second, describe(second), name)
		require.Equal(t, e.Claim, first.Claim, name)
		require.Equal(t, WriteOptions{Term: 3, Slot: e.Claim.Slot}, second.Claim, name)
	}

	var single Append
	single.Known.Add(7, storage.Sample{T: 1})
	_, _, ok := single.Halve()
	require.False(t, ok)
}
