// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/monitor/island/trigger"
)

// A gap between heartbeats must count as an outage if a node can have entered island mode during
// it, or that node's samples would be discarded. A leader failover must not count.
func TestHeartbeatTiming(t *testing.T) {
	const failover = 2 * time.Second
	for _, after := range []time.Duration{0, trigger.MinAfter, 7 * time.Second, 15 * time.Second, time.Hour} {
		every, outage := (&Options{After: after}).heartbeatTiming()
		require.Greater(t, outage, every+failover, after)
		if after > 0 {
			require.LessOrEqual(t, outage, after)
		}
	}
}
