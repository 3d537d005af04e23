// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// renderPod renders the release "metrics" with values in YAML, and also returns its pod template.
func renderPod(t *testing.T, values string) (objects, corev1.PodTemplateSpec) {
	t.Helper()
	parsed, err := chartutil.ReadValues([]byte(values))
	require.NoError(t, err)
	all := render(t, "metrics", parsed)
	text, err := yaml.Marshal(all["StatefulSet metrics"])
	require.NoError(t, err)
	var set appsv1.StatefulSet
	require.NoError(t, yaml.UnmarshalStrict(text, &set))
	return all, set.Spec.Template
}

// A changed template would start a rolling update.
func TestScalingKeepsTemplate(t *testing.T) {
	_, three := renderPod(t, "replicas: 3")
	_, five := renderPod(t, "replicas: 5")
	require.Equal(t, three, five)
	_, one := renderPod(t, "replicas: 1")
	require.Contains(t, one.Spec.Containers[0].Args, "--cluster.bootstrap-expect=1")
}

// TestPodValues checks that the values for the pod change what they name, and nothing else.
func TestPodValues(t *testing.T) {
	all, got := renderPod(t, `
imagePullSecrets: [{name: registry}]
tolerations: [{key: dedicated}]
nodeSelector: {disk: ssd}
affinity: {nodeAffinity: {}}
env: [{name: REGION, value: "1"}]
envFrom: [{prefix: S3_}]
podAnnotations: {team: metrics}
serviceAccount: {annotations: {role: bucket}}
podSecurityContext: {runAsUser: 1000660000, runAsGroup: 0, fsGroup: null}
securityContext: {readOnlyRootFilesystem: false}
terminationGracePeriodSeconds: 3600
`)
	_, want := renderPod(t, "")
	pod, c := &want.Spec, &want.Spec.Containers[0]
	want.Annotations = map[string]string{"team": "metrics"}
	pod.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "registry"}}
	pod.Tolerations = []corev1.Toleration{{Key: "dedicated"}}
	pod.NodeSelector = map[string]string{"disk": "ssd"}
	pod.Affinity.NodeAffinity = &corev1.NodeAffinity{}
	*pod.SecurityContext.RunAsUser, *pod.SecurityContext.RunAsGroup, pod.SecurityContext.FSGroup = 1000660000, 0, nil
	*pod.TerminationGracePeriodSeconds = 3600
	c.Env = append(c.Env, corev1.EnvVar{Name: "REGION", Value: "1"})
	c.EnvFrom = []corev1.EnvFromSource{{Prefix: "S3_"}}
	*c.SecurityContext.ReadOnlyRootFilesystem = false
	require.Equal(t, want, got)
	require.Equal(t, map[string]any{"role": "bucket"}, all["ServiceAccount metrics"]["metadata"].(map[string]any)["annotations"])
}

// "helm upgrade --reuse-values" replaces the chart's values with those of the installed chart.
func TestValuesOfOlderChart(t *testing.T) {
	chart, err := loader.Load(chartDir)
	require.NoError(t, err)
	older := map[string]any{}
	for key := range strings.FieldsSeq("image replicas resources storage retention objstore keySecret extraArgs config rules serviceMonitor") {
		older[key] = chart.Values[key]
	}
	chart.Values = older
	values, err := chartutil.ToRenderValues(chart, nil, chartutil.ReleaseOptions{Name: "metrics", Namespace: "monitoring"}, nil)
	require.NoError(t, err)
	files, err := engine.Render(chart, values)
	require.NoError(t, err)
	require.Equal(t, render(t, "metrics", nil), releaseObjects(t, files))
}

func TestRoutePrefix(t *testing.T) {
	for args, prefix := range map[string]string{
		`"--web.external-url=https://host/prom/"`:                      "/prom",
		`--web.external-url, "https://$(POD_NAME):9090/a/b?c=d"`:       "/a/b",
		`"--web.external-url=https://host"`:                            "",
		`--web.route-prefix=/, "--web.external-url=https://host/prom"`: "",
		`--web.enable-admin-api, --web.route-prefix=inner`:             "/inner",
	} {
		all, pod := renderPod(t, "serviceMonitor: {enabled: true}\nextraArgs: ["+args+"]")
		c := pod.Spec.Containers[0]
		require.Equal(t, prefix+"/-/healthy", c.StartupProbe.HTTPGet.Path, args)
		require.Equal(t, prefix+"/-/healthy", c.LivenessProbe.HTTPGet.Path, args)
		require.Equal(t, prefix+"/-/ready", c.ReadinessProbe.HTTPGet.Path, args)
		if prefix != "" {
			require.Contains(t, all["ConfigMap metrics"]["data"].(map[string]any)["prometheus.yml"], "\n  metrics_path: "+prefix+"/metrics\n")
			endpoint := all["ServiceMonitor metrics"]["spec"].(map[string]any)["endpoints"].([]any)[0]
			require.Equal(t, prefix+"/metrics", endpoint.(map[string]any)["path"])
		}
	}
}
