// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

// sharesAfter lets c join a and b, and returns its share after each step interval.
func sharesAfter(series int64, steps int, backlogged ...string) (shares []int) {
	var p rampPolicy
	set, members := protocol.ScrapeMembers{Nodes: []string{"a", "b"}}, []string{"a", "b", "c"}
	o := observation{now: time.Unix(100, 0), live: reportsOf("ok ok ok")}
	for _, m := range o.live {
		if slices.Contains(backlogged, m.ID) {
			m.Told[protocol.ScrapeStateAttr.Name()] = json.RawMessage(`{"backlogged":true}`)
		}
	}
	for range steps {
		for range stepInterval / time.Second {
			set = protocol.ScrapeMembers{Nodes: members, Shares: p.next(set, members, series, o)}
			o.now = o.now.Add(time.Second)
		}
		share, isPartial := set.Shares["c"]
		if !isPartial {
			share = fullShare
		}
		shares = append(shares, share)
	}
	return shares
}

func TestTargetsReturnInSteps(t *testing.T) {
	require.Equal(t, []int{64}, sharesAfter(300_000, 1), "a small cluster needs no steps")
	require.Equal(t, []int{19, 38, 57, 64}, sharesAfter(1_000_000, 4))
	require.Equal(t, []int{1, 2}, sharesAfter(100_000_000, 2))
	require.Equal(t, []int{19, 19, 19}, sharesAfter(1_000_000, 3, "c"), "a step waits for the previous one")
	require.Equal(t, []int{64}, sharesAfter(1_000_000, 1, "a", "b"), "the other nodes have no caches either")
}

// Each step moves targets only to the returning node, and each target always has an owner.
func TestSharesMoveEachTargetOnce(t *testing.T) {
	const targets = 6400
	previous := map[uint64]string{}
	for share := 0; share <= fullShare; share += 16 {
		a, owned := spread("c", "a", "b", "c"), 0
		a.shares = map[string]int{"c": share}
		for key := range uint64(targets) {
			owner := a.owner(&target{key: key, job: catalogJob})
			require.True(t, share == 0 || owner == previous[key] || owner == "c")
			previous[key] = owner
			if owner == "c" {
				owned++
			}
		}
		require.InDelta(t, targets/3*share/fullShare, owned, targets/50)
	}
	alone := spread("c", "c")
	alone.shares = map[string]int{"c": 1}
	require.Equal(t, "c", alone.owner(&target{key: 63, job: catalogJob}))
}

var catalogJob = &config.ScrapeConfig{JobName: "j"}
