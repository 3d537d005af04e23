// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package pushgap

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/coordination/kv"
)

func TestAt(t *testing.T) {
	minute := func(n int) time.Time { return time.Date(2020, 1, 1, 0, n, 0, 0, time.UTC) }
	var everyMinute [][2]int
	for n := range 60 {
		everyMinute = append(everyMinute, [2]int{2 * n, 2*n + 1})
	}
	for name, c := range map[string]struct {
		outages    [][2]int
		alive, now int
		island     bool
		want       Gap
	}{
		"no outage":          {alive: 9, now: 9},
		"island":             {alive: 9, now: 9, island: true, want: Gap{Since: minute(9), From: minute(9)}},
		"not recorded yet":   {alive: 8, now: 9, want: Gap{Since: minute(8), From: minute(8)}},
		"short, waiting":     {outages: [][2]int{{1, 2}}, alive: 3, now: 3, want: Gap{minute(1), minute(1), minute(2)}},
		"short, over":        {outages: [][2]int{{1, 2}}, alive: 4, now: 4},
		"as long as it took": {outages: [][2]int{{0, 10}}, alive: 19, now: 19, want: Gap{minute(0), minute(0), minute(10)}},
		"long, over":         {outages: [][2]int{{0, 600}}, alive: 615, now: 615},
		"during the wait":    {outages: [][2]int{{0, 10}}, alive: 15, now: 16, island: true, want: Gap{Since: minute(0), From: minute(15)}},
		"after the wait":     {outages: [][2]int{{0, 10}}, alive: 21, now: 22, island: true, want: Gap{Since: minute(21), From: minute(21)}},
		"repeated":           {outages: everyMinute, alive: 120, now: 120, want: Gap{minute(104), minute(118), minute(119)}},
		"clock was ahead":    {outages: [][2]int{{0, 600}}, alive: 5, now: 5},
	} {
		t.Run(name, func(t *testing.T) {
			r := record{Alive: minute(c.alive)}
			for _, o := range c.outages {
				r.Outages = append(r.Outages, outage{minute(o[0]), minute(o[1])})
			}
			encoded, err := json.Marshal(r)
			require.NoError(t, err)
			gap, open := At(kv.Snapshot{recordKey.Name(): encoded}, minute(c.now), c.island)
			require.Equal(t, c.want, gap)
			require.Equal(t, c.want != Gap{}, open)
		})
	}
}
