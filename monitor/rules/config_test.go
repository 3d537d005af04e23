// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rules_test

import (
	"net/url"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/promslog"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"github.com/stretchr/testify/require"
)

// managerMetrics returns the number of series that n exports for Prometheus's rule manager and
// notifier. Only the node that evaluates rules has any.
func managerMetrics(t *testing.T, n *ruleNode) (count int) {
	t.Helper()
	families, err := n.Registry.Gather()
	require.NoError(t, err)
	for _, f := range families {
		if strings.HasPrefix(f.GetName(), "prometheus_rule_") || strings.HasPrefix(f.GetName(), "prometheus_notifications_") {
			count += len(f.GetMetric())
		}
	}
	return count
}

func (n *ruleNode) ruleNames() (out []string) {
	for _, g := range n.ruler.RuleGroups() {
		for _, r := range g.Rules() {
			out = append(out, r.Name())
		}
	}
	return out
}

func (n *ruleNode) setRules(text string) {
	n.t.Helper()
	require.NoError(n.t, os.WriteFile(n.rules, []byte(text), 0o644))
}

// Every leader uses the rule files as of its last successful reload. The metrics of the rule
// manager and notifier follow the leadership through repeated transfers.
func TestRuleFilesAreReadByReloads(t *testing.T) {
	t.Parallel()
	nodes := startRulers(t, "groups: [{name: g, rules: [{record: old, expr: '1'}]}]", newReceiver(t))
	evaluator(t, nodes).setRules("groups: [{name: g, rules: [{record: new, expr: '1'}]}]")
	for range 4 {
		n := evaluator(t, nodes)
		require.Equal(t, []string{"old"}, n.ruleNames())
		require.Len(t, n.alertmanagers(), 1, "a new leader must already know the Alertmanagers")
		for _, other := range nodes {
			require.Eventually(t, func() bool { // The previous term takes a moment to stop.
				return other == n == (managerMetrics(t, other) > 0) && other == n == (len(other.ruler.RuleGroups()) > 0)
			}, 30*time.Second, 10*time.Millisecond, "wrong metrics or groups on %s while %s is evaluating", other.ID(), n.ID())
		}
		n.transfer()
		require.Eventually(t, func() bool { return n.ruler.RuleGroups() == nil }, 30*time.Second, time.Millisecond)
	}
	for _, n := range nodes {
		n.apply()
	}
	n := evaluator(t, nodes)
	require.Equal(t, []string{"new"}, n.ruleNames())
	n.setRules("groups: [{name: g, rules: [{record: broken, expr: '('}]}]")
	for _, n := range nodes {
		require.ErrorContains(t, n.tryApply(), "parse")
	}
	require.Equal(t, []string{"new"}, n.ruleNames())
	n.transfer()
	require.Eventually(t, func() bool {
		next := evaluator(t, nodes)
		names := next.ruleNames()
		return next != n && len(names) == 1 && names[0] == "new"
	}, 30*time.Second, 10*time.Millisecond)
}

// Every node rejects a configuration that the notifier would reject, as Prometheus does at startup,
// so no follower keeps it for later. The leader keeps sending alerts.
func TestUnusableAlertmanagerIsRejectedByAllNodes(t *testing.T) {
	t.Parallel()
	am := newReceiver(t)
	nodes := startRulers(t, "groups: [{name: g, rules: [{alert: A, expr: vector(1)}]}]", am)
	n := evaluator(t, nodes)
	require.Eventually(t, func() bool { return len(am.alertsNamed("A")) > 0 }, 30*time.Second, 10*time.Millisecond)
	for _, other := range nodes {
		good := other.conf
		broken := strings.TrimSuffix(good, "]}\n") + ", {tls_config: {ca_file: /none.pem}, static_configs: [{targets: ['x:1']}]}]}\n"
		for range 8 { // Prometheus applies the two Alertmanager sections in random order.
			other.conf = broken
			require.ErrorContains(t, other.tryApply(), "none.pem", "leader: %t", other == n)
		}
		other.conf = good
	}
	n = evaluator(t, nodes)
	sent := len(am.alertsNamed("A"))
	require.Eventually(t, func() bool { return len(am.alertsNamed("A")) > sent }, 30*time.Second, 10*time.Millisecond)
	n.transfer()
	require.Eventually(t, func() bool { return evaluator(t, nodes) != n }, 30*time.Second, 10*time.Millisecond)
	require.Len(t, evaluator(t, nodes).alertmanagers(), 1)
}

// probeDiscovery calls a function when the discovery manager creates its discoverer.
type probeDiscovery struct {
	onCreate func()
}

// Package config knows only the discovery types that were registered before its first use.
func init() { discovery.RegisterConfig(&probeDiscovery{}) }

func (*probeDiscovery) Name() string { return "probe" }

func (*probeDiscovery) NewDiscovererMetrics(prometheus.Registerer, discovery.RefreshMetricsInstantiator) discovery.DiscovererMetrics {
	return &discovery.NoopDiscovererMetrics{}
}

func (d *probeDiscovery) NewDiscoverer(discovery.DiscovererOptions) (discovery.Discoverer, error) {
	d.onCreate()
	return discovery.StaticConfig{}.NewDiscoverer(discovery.DiscovererOptions{})
}

// The first discovery result after a reload must reach the reloaded notifier. If it arrived earlier
// it would be lost, because static Alertmanagers are not discovered a second time.
func TestNotifierIsReloadedBeforeItsDiscovery(t *testing.T) {
	t.Parallel()
	nodes := startRulers(t, "groups: []", newReceiver(t))
	found := func() bool { return len(evaluator(t, nodes).alertmanagers()) == 1 }
	require.Eventually(t, found, 30*time.Second, 10*time.Millisecond)
	n := evaluator(t, nodes)
	conf, err := config.Load(n.conf, promslog.NewNopLogger())
	require.NoError(t, err)
	am, called := conf.AlertingConfig.AlertmanagerConfigs[0], false
	am.ServiceDiscoveryConfigs = append(am.ServiceDiscoveryConfigs, &probeDiscovery{onCreate: func() {
		called = true
		require.Empty(t, n.alertmanagers(), "the notifier must already have dropped the Alertmanagers of the old section")
	}})
	require.NoError(t, n.ruler.ApplyConfig(conf, &url.URL{Scheme: "http", Host: "deucalion"}))
	require.True(t, called)
	require.Eventually(t, found, 30*time.Second, 10*time.Millisecond)
}
