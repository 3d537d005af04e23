// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

const firingGroup = "groups: [{name: g, interval: 15s, rules: [{alert: A, expr: vector(1)}, {alert: B, expr: vector(1), for: 1h}]}]"

func TestFiringAlertsAreResentWhileRulesWait(t *testing.T) {
	for outage, want := range map[time.Duration]int{2 * time.Minute: 2, 10 * time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			s := newFailoverHarness(t, firingGroup)
			time.Sleep(time.Minute)
			s.leader.stop()
			h := startRelay(t, alerting("a"))
			s.config.conf.AlertingConfig = h.rulers[0].config.Load().conf.AlertingConfig
			s.ruler.opts.Transport = fakeAlertmanagers{h, "n1"}
			require.NoError(t, s.ruler.discovery.applyConfig(s.config.conf))
			time.Sleep(outage)
			s.startLeader()
			time.Sleep(15 * time.Second)
			require.Len(t, h.alertsAt("a"), want, "after %s; an expired alert must not fire again unchecked", outage)
		})
	}
}

func TestReturningAlertmanagerGetsNextEvaluation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFailoverHarness(t, firingGroup)
		time.Sleep(time.Until(s.slot("g", 2)) + 2*time.Second)
		require.Equal(t, s.slot("g", -1), s.alerts()[0].LastSentAt)
		s.leader.notifier.relay.setQueues([]string{"returned"})
		time.Sleep(15 * time.Second)
		require.Equal(t, s.slot("g", 0), s.alerts()[0].LastSentAt)
	})
}
