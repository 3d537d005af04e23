// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
)

// startAlone returns a harness in which n1 has just lost its peer, and has a network if status is 0.
func startAlone(t *testing.T, status int) *relayHarness {
	h := startRelay(t, alerting("localhost", "a"), alerting())
	h.notifier.stop(t.Context())
	h.respond(status, "n1>a")
	h.cluster.network.Cut("n1", "n2")
	h.wait(0)
	return h
}

// startIsland starts the notifier of n1 in island mode.
func (h *relayHarness) startIsland() {
	r := h.rulers[0]
	var err error
	h.notifier, err = r.startNotifier(h.t.Context(), TermOptions{IslandMode: true}, r.config.Load(), prometheus.NewRegistry())
	require.NoError(h.t, err)
}

func TestIslandWithNetworkSendsAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startAlone(t, 0)
		h.startIsland()
		h.send("A")
		require.Equal(t, relabeled("A"), h.alertsAt("a"))
	})
}

func TestIsolatedIslandHoldsAlerts(t *testing.T) {
	// Each function returns when the network does.
	for name, isolate := range map[string]func(t *testing.T) *relayHarness{
		"the network returns in island mode": func(t *testing.T) *relayHarness {
			h := startAlone(t, hang)
			h.startIsland()
			h.wait(10 * time.Second)
			h.respond(0, "n1>a")
			return h
		},
		"the network returns just before island mode": func(t *testing.T) *relayHarness {
			h := startAlone(t, hang)
			h.wait(10 * time.Second)
			h.respond(0, "n1>a")
			h.cluster.network.Repair()
			h.startIsland()
			return h
		},
		"an island loses its network later": func(t *testing.T) *relayHarness {
			h := startAlone(t, 0)
			h.startIsland()
			h.wait(time.Second)
			h.respond(hang, "n1>a")
			h.wait(11 * time.Second)
			h.respond(0, "n1>a")
			return h
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h := isolate(t)
				h.send("A")
				require.Equal(t, relabeled("A"), h.alertsAt("localhost"))
				h.wait(rejoinTime)
				require.Empty(t, h.alertsAt("a"))
				h.wait(pingInterval + holdPollInterval)
				require.Equal(t, relabeled("A"), h.alertsAt("a"))
			})
		})
	}
}

func TestSlowAlertmanagerGetsAlertsOfIsland(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const latency = 2 * pingInterval
		h := startAlone(t, hang)
		h.mu.Lock()
		h.latency = latency
		h.mu.Unlock()
		h.respond(0, "n1>a")
		h.startIsland()
		h.wait(time.Minute)
		h.send("A")
		h.wait(latency)
		require.Equal(t, relabeled("A"), h.alertsAt("a"))
	})
}
