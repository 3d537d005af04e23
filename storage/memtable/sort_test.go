// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memtable

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// Names and values that are prefixes of each other, missing labels and long values sort as in TSDB.
func TestOrderedMatchesLabelOrder(t *testing.T) {
	random, table := rand.New(rand.NewPCG(1, 2)), New()
	values := []string{"", "1", "10", "2", strings.Repeat("1", 300)}
	seen := map[string]bool{}
	var want []labels.Labels
	for _, n := range []int{10, 20_000, 5000} {
		for range n {
			b := labels.NewBuilder(labels.FromStrings("__name__", "m"))
			for _, name := range []string{"A", "a", "aa", "b"} {
				b.Set(name, values[random.IntN(len(values))])
			}
			if random.IntN(2) == 0 {
				b.Set("ab", fmt.Sprint(random.IntN(1000)))
			}
			ls := b.Labels()
			if key := string(ls.Bytes(nil)); !seen[key] {
				seen[key] = true
				table.Add(ls)
				want = append(want, ls)
			}
		}
		slices.SortFunc(want, labels.Compare)
		require.True(t, slices.EqualFunc(want, table.Ordered(), labels.Equal))
	}
}

func TestPrepareSortsManySeriesOnceTheyHaveArrived(t *testing.T) {
	table := New()
	for i := range slowSortSeries {
		table.Add(labels.FromStrings("n", fmt.Sprint(1_000_000+i)))
	}
	for range quietPrepares {
		table.Prepare()
	}
	for i := range slowSortSeries / 10 { // They had only paused.
		table.Add(labels.FromStrings("n", fmt.Sprint(i)))
	}
	for range quietPrepares {
		table.Prepare()
	}
	require.Nil(t, table.order.Load())
	table.PrepareContext(t.Context(), func() bool { return true })
	require.Nil(t, table.order.Load(), "a busy node has sorted")
	for range quietPrepares {
		table.Prepare()
	}
	require.NotNil(t, table.order.Load())
}

func TestCanceledSortLeavesNoOrder(t *testing.T) {
	table := New()
	for i := range slowSortSeries { // In reverse order, so that an abandoned sort has a wrong result.
		table.Add(labels.FromStrings("n", fmt.Sprint(2_000_000-i)))
	}
	for range quietPrepares {
		table.Prepare()
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	// The cancellation reaches the sort through a goroutine. With one CPU, that goroutine runs while
	// the sort waits for its lock.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	table.ranking.Lock()
	table.PrepareContext(ctx, func() bool {
		go func() {
			for range 100 {
				runtime.Gosched()
			}
			table.ranking.Unlock()
		}()
		return false
	})
	require.EqualValues(t, quietPrepares, table.quiet.Load(), "the sort was not due")
	require.True(t, table.order.Load() == nil, "the canceled sort has stored an order")

	table.Prepare()
	require.NotNil(t, table.order.Load())
	require.True(t, slices.IsSortedFunc(table.Ordered(), labels.Compare))
}

func BenchmarkRankNewSeries(b *testing.B) {
	table := New()
	for i := range 150_000 {
		table.Add(labels.FromStrings("__name__", "requests_total", "code", fmt.Sprint(200+i%10),
			"instance", fmt.Sprint("pod-", i/1000), "job", "app", "path", fmt.Sprint("/", i%1000/10)))
	}
	for b.Loop() {
		table.order.Store(nil)
		table.ranks()
	}
}
