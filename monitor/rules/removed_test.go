// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

func TestRemovedGroupsLeaveNoState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const file = "groups: [{name: g%d, interval: 2s, rules: [{alert: A, expr: vector(1)}]}]"
		s := newFailoverHarness(t, fmt.Sprintf(file, 0))
		for i := range 5 {
			time.Sleep(5 * time.Second)
			s.configure(fmt.Sprintf(file, i+1))
			require.NoError(t, s.leader.apply(s.config))
		}
		time.Sleep(5 * time.Second)
		synctest.Wait()
		require.Len(t, s.leader.groups, 1)
	})
}

// An Alertmanager's pod usually stops responding before discovery removes it.
func TestMetricsOfReplacedAlertmanagersDoNotAccumulate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := startRelay(t, alerting("a"))
		h.respond(hang, "n1>a")
		h.send("A")
		for _, next := range []string{"b", "c"} {
			h.reload(0, alerting(next))
			h.wait(time.Minute)
		}
		require.Empty(t, testnode.Labeled(t, h.metrics, "http://a/api/v2/alerts"))
		require.NotEmpty(t, testnode.Labeled(t, h.metrics, "http://c/api/v2/alerts"))
	})
}
