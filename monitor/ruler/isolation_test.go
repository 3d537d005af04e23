// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ruler

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
)

type lostPeers struct{ Peers }

func (lostPeers) Members() []cluster.Member { return nil }

func TestIsolatedIslandHoldsAlerts(t *testing.T) {
	for _, status := range []int{0, hang} {
		synctest.Test(t, func(t *testing.T) {
			h := startRelay(t.Context(), t, alerting("localhost", "a"), alerting())
			h.respond(status, "n1>a")
			h.notifier.stop(t.Context())
			r := h.rulers[0]
			r.opts.Peers = lostPeers{r.opts.Peers}
			var err error
			h.notifier, err = r.startNotifier(WithoutQuorum(t.Context()), r.config.Load(), prometheus.NewRegistry())
			require.NoError(t, err)
			h.send("A")
			require.Equal(t, relabeled("A"), h.alertsAt("localhost"))
			if status == hang {
				h.wait(10 * time.Second)
				h.respond(0, "n1>a")
				h.wait(rejoinTime)
				require.Empty(t, h.alertsAt("a"))
				h.wait(pingInterval)
			}
			require.Equal(t, relabeled("A"), h.alertsAt("a"))
		})
	}
}
