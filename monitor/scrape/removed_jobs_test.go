// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package scrape_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/mwitkow/go-conntrack"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/testkit/testnode"
)

func TestRemovedJobLeavesNoMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const both = "scrape_configs: [{job_name: lasting}, {job_name: passing}]"
		n := startSingleNode(t, both)
		metricsOf := func(job string) []string {
			time.Sleep(20 * time.Second)
			return testnode.Labeled(t, prometheus.Gatherers{n.registry, prometheus.DefaultGatherer}, job)
		}
		all := metricsOf("passing")
		require.Contains(t, all, "net_conntrack_dialer_conn_closed_total")

		n.configure(t, "scrape_configs: [{job_name: lasting}]")
		require.Empty(t, metricsOf("passing"))
		conntrack.PreRegisterDialerMetrics("passing") // Like a connection that is closed late.
		lateSync := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "prometheus_target_late_sync"}, []string{"scrape_job"})
		n.registry.MustRegister(lateSync)
		lateSync.WithLabelValues("passing")
		require.Empty(t, metricsOf("passing"))
		require.Equal(t, all, metricsOf("lasting"))

		n.configure(t, both)
		require.Equal(t, all, metricsOf("passing"))
	})
}
