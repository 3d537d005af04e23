// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
)

// BenchmarkQueryUnderPolicy reads from a block of 50,000 series in the worst case for a retention
// policy: the cutoffs of all rules but the first lie within the block, which is not rewritten yet.
func BenchmarkQueryUnderPolicy(b *testing.B) {
	const targets, perTarget, scrapes, interval = 500, 100, 120, 60_000
	f, l := newSingleNode(b)
	l.apply(b, entry.EncodeSettings(entry.Settings{MinVersion: entry.Level}))
	for scrape := range int64(scrapes) {
		commit(b, f, l, func(batch *Batch) {
			for i := range targets * perTarget {
				target := i / perTarget
				batch.Series(labels.FromStrings("__name__", fmt.Sprint("m", i%perTarget), "instance", strconv.Itoa(target), "job", fmt.Sprint("job", target%100)))
				batch.Add(storage.Sample{T: base + scrape*interval, V: float64(scrape)})
			}
		})
	}
	f.replicated.store.Freeze()
	for more := true; more; {
		var err error
		more, err = f.replicated.store.FlushOne()
		require.NoError(b, err)
	}
	for _, rules := range []int{0, 3, 100} {
		if rules > 0 {
			var text strings.Builder
			text.WriteString("rules:\n- {match: '{__name__=~\".+:.+\"}', retention: 3y}\n")
			for i := range rules - 2 {
				fmt.Fprintf(&text, "- {match: '{job=\"job%d\"}', retention: 119m}\n", i)
			}
			p, err := expiry.Parse([]byte(text.String()))
			require.NoError(b, err)
			l.apply(b, entry.EncodeExpiry(entry.Expiry{Policy: p.WithDefault(118 * time.Minute).At(base + scrapes*interval)}))
		}
		for _, selector := range [][]*labels.Matcher{slices.Concat(equals("__name__", "m1"), equals("instance", "99")), equals("__name__", "m1")} {
			b.Run(fmt.Sprintf("rules=%d/%v", rules, selector), func(b *testing.B) {
				for b.Loop() {
					readSelected(b, f, selector)
				}
			})
		}
	}
}

func readSelected(b *testing.B, f *FSM, selector []*labels.Matcher) {
	q, err := f.Querier(base, f.MaxTime())
	require.NoError(b, err)
	defer q.Close()
	var it chunkenc.Iterator
	samples, set := 0, q.Select(b.Context(), false, nil, selector...)
	for set.Next() {
		for it = set.At().Iterator(it); it.Next() != chunkenc.ValNone; {
			samples++
		}
	}
	require.NoError(b, set.Err())
	require.Positive(b, samples)
}
