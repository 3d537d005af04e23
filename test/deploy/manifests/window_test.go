// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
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

func TestChartSetsWindowOnlyForNewClusters(t *testing.T) {
	const (
		oldDefault = "global: {scrape_interval: 15s}\n"
		twoHours   = "{storage: {tsdb: {out_of_order_time_window: 2h}}}"
		retention  = "extraConfig: {storage: {tsdb: {retention: {time: 5d}}}}"
	)
	for name, c := range map[string]struct {
		installed, values string
		want              any
	}{
		"new":                   {"", "", "1h"},
		"new with retention":    {"", retention, "1h"},
		"new with own window":   {"", "extraConfig: " + twoHours, "2h"},
		"new without a window":  {"", "extraConfig: {storage: {tsdb: {out_of_order_time_window: 0s}}}", "0s"},
		"new with own config":   {"", "config: 'global: {}'", nil},
		"old":                   {oldDefault, "", nil},
		"old with retention":    {oldDefault, retention, nil},
		"old with a comment":    {oldDefault + "# out_of_order_time_window: 2h\n", "", nil},
		"old with own window":   {twoHours, "extraConfig: " + twoHours, "2h"},
		"old with added window": {oldDefault, "extraConfig: " + twoHours, "2h"},
	} {
		t.Run(name, func(t *testing.T) {
			config := upgradedConfig(t, c.installed, c.values)
			require.Equal(t, c.want, field(config, windowPath))
			require.Equal(t, config, upgradedConfig(t, config, c.values), "the next upgrade must change nothing")
		})
	}
}

func TestComposeSetsWindow(t *testing.T) {
	for _, dir := range []string{"prometheus", "secure/config"} {
		text, err := os.ReadFile("../../../deploy/compose/" + dir + "/prometheus.yml")
		require.NoError(t, err)
		require.Equal(t, "1h", field(string(text), windowPath), dir)
	}
}
