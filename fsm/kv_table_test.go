// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fsm

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

func TestKVWatch(t *testing.T) {
	closed := func(c <-chan struct{}) bool {
		select {
		case <-c:
			return true
		default:
			return false
		}
	}
	var table kvTable
	table.reset(nil)
	for name, change := range map[string]func(){
		"write":    func() { table.put(map[string][]byte{"a/1": {1}, "a/2": {1}}) },
		"delete":   func() { table.put(map[string][]byte{"a/1": nil}) },
		"snapshot": func() { table.reset(nil) },
	} {
		first, second := table.changed("a/"), table.changed("a/")
		table.put(map[string][]byte{"b/1": {1}})
		require.False(t, closed(first), name)
		change()
		require.True(t, closed(first) && closed(second), name)
	}
}

func TestKVPrefixReads(t *testing.T) {
	want := kv.Snapshot{"": {1}, "a": {}, "a/": {2}, "a/\xff": {3}, "a0": {4}}
	var table kvTable
	table.reset(want)
	for i := range 1000 {
		key := fmt.Sprint("a/", i)
		want[key] = []byte{byte(i)}
		table.put(map[string][]byte{key: want[key]})
		if old := fmt.Sprint("a/", i/2); i%3 == 0 {
			delete(want, old)
			table.put(map[string][]byte{old: nil})
		}
	}
	for _, prefix := range []string{"", "a", "a/", "a/1", "a/999", "a/\xff", "b"} {
		require.Equal(t, want.Values(prefix), table.Values(prefix), prefix)
		require.Equal(t, want.Value(prefix), table.Value(prefix), prefix)
	}
	require.EqualValues(t, want, table.copy())
}

// BenchmarkKV measures the frequent operations on the key-value store for few and many targets.
func BenchmarkKV(b *testing.B) {
	for _, targets := range []uint64{20, 20_000} {
		f, _ := newSingleNode(b)
		scrape := func(i uint64) {
			slot := entry.ScrapeSlot{Target: i*7919%targets + 1, At: 1, Every: 15_000, Job: "job"}
			f.takeSlot(slot)
			var series idSetBuilder
			series.Add(slot.Target)
			var changes kv.Changes
			scrapedTarget{slot: slot, series: series.Set()}.save(&changes)
			f.replicated.values.apply(changes)
		}
		for i := range targets {
			scrape(i)
		}
		f.replicated.values.put(map[string][]byte{kv.HistoryBlocks.Name(): {0}})
		run := func(name string, op func(uint64)) {
			b.Run(fmt.Sprintf("%s/targets=%d", name, targets), func(b *testing.B) {
				for i := uint64(0); b.Loop(); i++ {
					op(i)
				}
			})
		}
		run("read catalog", func(uint64) { kv.History.Snapshot(f) })
		run("record scrape", scrape)
		run("list targets", func(uint64) { f.ScrapedTargets() })
	}
}
