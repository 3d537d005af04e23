// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package api_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"
)

func text(ls []prompb.Label) string {
	var b strings.Builder
	for _, l := range ls {
		fmt.Fprintf(&b, "%s=%s ", l.Name, l.Value)
	}
	return b.String()
}

// The external label dc=x is inserted in the middle of some label sets and already exists in
// others. Clients must still get sorted series without duplicates.
func TestExternalLabelsKeepSeriesSorted(t *testing.T) {
	i := newInstance(t, nil)
	now := time.Now().Truncate(time.Second)
	rng := rand.New(rand.NewPCG(3, 4))
	shown := map[string]labels.Labels{}
	for range 300 {
		b := labels.NewBuilder(labels.FromStrings("__name__", "m"))
		for _, name := range []string{"a", "b", "dc", "dd", "z"} {
			if rng.IntN(2) == 0 {
				b.Set(name, []string{"1", "x", "y"}[rng.IntN(3)])
			}
		}
		ls := b.Labels()
		var pairs []string
		ls.Range(func(l labels.Label) { pairs = append(pairs, l.Name, l.Value) })
		i.store(t, floats(now, 1, pairs...))
		if !ls.Has("dc") {
			ls = labels.NewBuilder(ls).Set("dc", "x").Labels()
		}
		shown[ls.String()] = ls
	}
	var sets []labels.Labels
	for _, ls := range shown {
		sets = append(sets, ls)
	}
	slices.SortFunc(sets, labels.Compare)
	var want []string
	for _, ls := range sets {
		var row []prompb.Label
		ls.Range(func(l labels.Label) { row = append(row, prompb.Label{Name: l.Name, Value: l.Value}) })
		want = append(want, text(row))
	}
	name := &prompb.LabelMatcher{Name: "__name__", Value: "m"}
	for kind, got := range map[string][][]prompb.Label{"samples": i.readSamples(t, now, name), "chunks": i.readChunks(t, now, name)} {
		var rows []string
		for _, ls := range got {
			rows = append(rows, text(ls))
		}
		require.Equal(t, want, rows, kind)
	}
	seen := map[string]bool{}
	for _, f := range i.scrape(t, acceptProto, `{__name__="m"}`) {
		for _, s := range f.Metric {
			var ls []string
			for _, l := range s.Label {
				ls = append(ls, l.GetName()+"="+l.GetValue())
			}
			slices.Sort(ls)
			require.False(t, seen[strings.Join(ls, " ")], "%s appears twice in /federate", ls)
			seen[strings.Join(ls, " ")] = true
		}
	}
	require.Len(t, seen, len(want))
}
