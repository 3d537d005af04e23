// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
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
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		response, ok := responses[r.URL.Path]
		if !ok {
			http.NotFound(w, r)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(response)
	}))
	defer api.Close()

	chart, err := loader.Load(chartDir)
	require.NoError(t, err)
	parsed, err := chartutil.ReadValues([]byte(values))
	require.NoError(t, err)
	release := chartutil.ReleaseOptions{Name: "m", Namespace: "monitoring", IsInstall: installed == "", IsUpgrade: installed != ""}
	all, err := chartutil.ToRenderValues(chart, parsed, release, chartutil.DefaultCapabilities)
	require.NoError(t, err)
	files, err := engine.RenderWithClient(chart, all, &rest.Config{Host: api.URL})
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
