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

// renderConnected renders the release m for an API server that has the given responses, by path.
func renderConnected(t *testing.T, responses map[string]any, values string, isUpgrade bool) (map[string]string, error) {
	t.Helper()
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
	release := chartutil.ReleaseOptions{Name: "m", Namespace: "monitoring", IsInstall: !isUpgrade, IsUpgrade: isUpgrade}
	all, err := chartutil.ToRenderValues(chart, parsed, release, chartutil.DefaultCapabilities)
	require.NoError(t, err)
	return engine.RenderWithClient(chart, all, &rest.Config{Host: api.URL})
}

func TestUpgradeFromOldImageNeedsFullStop(t *testing.T) {
	for name, c := range map[string]struct {
		image, values string
		running       int
		refused       bool
	}{
		"rolling":             {"deucalion:0.8.0-dev", "", 3, true},
		"rolling from v0.4.0": {"r:5000/deucalion:v0.4.0", "", 3, true},
		"stopping":            {"deucalion:0.8.0", "replicas: 0", 3, false},
		"stopped":             {"deucalion:0.8.0", "", 0, false},
		"single pod":          {"deucalion:0.8.0", "replicas: 1", 1, false},
		"from 0.9.0":          {"deucalion:0.9.0", "", 3, false},
		"from 0.10.0":         {"deucalion:0.10.0", "", 3, false},
	} {
		set := render(t, "m", nil)["StatefulSet m"]
		field(set, "spec template spec containers 0").(map[string]any)["image"] = c.image
		addAt(t, set, []string{"metadata", "annotations"}, map[string]any{"meta.helm.sh/release-name": "m"})
		addAt(t, set, []string{"status"}, map[string]any{"replicas": c.running})
		_, err := renderConnected(t, map[string]any{
			"/api/v1":       metav1.APIResourceList{},
			"/apis/apps/v1": metav1.APIResourceList{APIResources: []metav1.APIResource{{Name: "statefulsets", Kind: "StatefulSet", Namespaced: true}}},
			"/apis/apps/v1/namespaces/monitoring/statefulsets": map[string]any{"apiVersion": "apps/v1", "kind": "StatefulSetList", "items": []any{set}},
		}, c.values, true)
		if c.refused {
			require.ErrorContains(t, err, "needs a full stop", name)
		} else {
			require.NoError(t, err, name)
		}
	}
}
