// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMissesReceived(t *testing.T) {
	groups := []string{`
		{record: "requests:rate", expr: 'sum(rate(requests_total[1m]))'},
		{record: "requests:double", expr: '2 * requests:rate'},
		{record: "up:sum", expr: 'sum(up{instance="target"})'}`}
	inOutageHarness(t, groups, func(t *testing.T, h *outageHarness) {
		h.pushed["requests_total"], h.pushed[`up{instance="agent"}`] = perSecond(100), constant(1)
		h.scraped[`up{instance="target"}`] = constant(1)
		h.run(2 * time.Minute)
		before := time.Now().Add(-time.Minute)
		h.loseQuorum()
		h.ruler.current.Store(h.leader)
		defer h.ruler.current.Store(nil)
		h.run(2 * time.Hour)
		misses := func(text string, at time.Time) bool {
			selector, err := h.ruler.opts.Parser.ParseMetricSelector(text)
			require.NoError(t, err)
			missed, err := h.ruler.MissesReceived(t.Context(), selector, at.UnixMilli())
			require.NoError(t, err)
			return missed
		}
		for selector, want := range map[string]bool{
			"requests_total": true, "requests:rate": true, "requests:double": true, "up": true,
			`up{instance="target"}`: false, "up:sum": false, "unknown": false,
		} {
			require.Equal(t, want, misses(selector, time.Now()), selector)
			require.False(t, misses(selector, before), selector)
		}
	})
}
