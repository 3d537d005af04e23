// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const windowPath = "storage tsdb out_of_order_time_window"

// upgradedConfig returns the prometheus.yml after "helm upgrade --install". installed is the one
// before, or empty for a new release.
func upgradedConfig(t *testing.T, installed, values string) string {
	t.Helper()
	responses := map[string]any{
		"/api/v1":       metav1.APIResourceList{APIResources: []metav1.APIResource{{Name: "configmaps", Kind: "ConfigMap", Namespaced: true}}},
		"/apis/apps/v1": metav1.APIResourceList{},
	}
	if installed != "" {
		responses["/api/v1/namespaces/monitoring/configmaps/m"] = map[string]any{
			"apiVersion": "v1", "kind": "ConfigMap", "data": map[string]string{"prometheus.yml": installed},
		}
	}
	files, err := renderConnected(t, responses, values, installed != "")
	require.NoError(t, err)
	return field(releaseObjects(t, files)["ConfigMap m"], "data prometheus.yml").(string)
}

// The chart leaves the window to the server's default, whatever the release had before.
func TestChartSetsWindowOnlyFromValues(t *testing.T) {
	const oneHour = "{storage: {tsdb: {out_of_order_time_window: 1h}}}"
	for values, want := range map[string]any{
		"": nil,
		"extraConfig: {storage: {tsdb: {retention: {time: 5d}}}}":        nil,
		"extraConfig: {storage: {tsdb: {out_of_order_time_window: 2h}}}": "2h",
		"extraConfig: {storage: {tsdb: {out_of_order_time_window: 0s}}}": "0s",
	} {
		for _, installed := range []string{"", "global: {scrape_interval: 15s}\n", oneHour} {
			require.Equal(t, want, field(upgradedConfig(t, installed, values), windowPath), "%q over %q", values, installed)
		}
	}
}
