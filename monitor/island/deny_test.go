// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/deny"
	"github.com/deucaliondb/deucalion/fsm/kv"
)

// With low disks, an island still applies the log, so rules can come and go between its scrapes.
func TestIslandDropsDeniedSamples(t *testing.T) {
	i := activeIsland(t, 1<<30)
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1000, Timeout: time.Minute})
	for n, step := range []struct {
		lifetime time.Duration
		series   float64
	}{{0, 4}, {time.Hour, 2}, {time.Hour, 2}, {0, 4}} {
		var c kv.Changes
		deny.Stored.Set(&c, "r", deny.Rule{ID: "r", Target: deny.Target{Selector: `{id!~"0|1"}`}, Expires: time.Now().Add(step.lifetime)})
		data, err := fsm.EncodePut(kv.Unfenced, c)
		require.NoError(t, err)
		i.opts.FSM.Apply(uint64(n+1), 1, data)
		at := int64(1000 + n*15_000)
		require.NoError(t, scrapeLikeLoop(t.Context(), t, i, at, 4, func() {}))
		result, err := rules.EngineQueryFunc(engine, i.Source())(t.Context(), "count(x) * on() up", time.UnixMilli(at))
		require.NoError(t, err)
		require.Len(t, result, 1)
		require.Equal(t, step.series, result[0].F, "scrape %d", n)
	}
}
