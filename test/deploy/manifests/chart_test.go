// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	"helm.sh/helm/v3/pkg/strvals"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

const (
	chartDir      = "../../../deploy/helm"
	kubernetesDir = "../../../deploy/kubernetes"
	notesFile     = "deucalion/templates/NOTES.txt"
	checkFile     = "deucalion/templates/check.yaml"
)

// objects holds Kubernetes manifests, keyed by kind and name.
type objects map[string]map[string]any

func (o objects) add(t *testing.T, text string) {
	t.Helper()
	for doc := range strings.SplitSeq(text, "\n---\n") {
		var object map[string]any
		require.NoError(t, yaml.UnmarshalStrict([]byte(doc), &object), "%s", doc)
		if object == nil {
			continue // The document contains only comments.
		}
		require.Contains(t, object, "kind", "%s", doc)
		key := object["kind"].(string) + " " + object["metadata"].(map[string]any)["name"].(string)
		require.NotContains(t, o, key)
		o[key] = object
	}
}

// renderFiles works like "helm template" for a cluster that has the given further APIs.
func renderFiles(t *testing.T, release string, values map[string]any, apis ...string) (map[string]string, error) {
	t.Helper()
	chart, err := loader.Load(chartDir)
	require.NoError(t, err)
	require.NoError(t, chart.Validate())
	cluster := chartutil.DefaultCapabilities.Copy()
	cluster.APIVersions = slices.Concat(cluster.APIVersions, apis)
	all, err := chartutil.ToRenderValues(chart, values, chartutil.ReleaseOptions{Name: release, Namespace: "monitoring"}, cluster)
	if err != nil {
		return nil, err
	}
	return engine.Engine{Strict: true}.Render(chart, all)
}

// releaseObjects leaves out the notes and the hooks.
func releaseObjects(t *testing.T, files map[string]string) objects {
	t.Helper()
	out := objects{}
	for name, text := range files {
		if name != notesFile && name != checkFile {
			out.add(t, text)
		}
	}
	return out
}

func render(t *testing.T, release string, values map[string]any) objects {
	t.Helper()
	files, err := renderFiles(t, release, values)
	require.NoError(t, err)
	return releaseObjects(t, files)
}

// addReleaseFields adds the fields that only the chart has.
func addReleaseFields(t *testing.T, o objects) {
	t.Helper()
	set := func(key, path string, value any) { addAt(t, o[key], strings.Split(path, " "), value) }
	for key := range o {
		set(key, "metadata namespace", "monitoring")
	}
	nodes := field(o["StatefulSet deucalion"], "spec template metadata labels").(map[string]any)
	set("Service deucalion", "spec selector", nodes)
	set("Service deucalion-nodes", "spec selector", nodes)
	set("PodDisruptionBudget deucalion", "spec selector matchLabels", nodes)
	addChartConfig(o)
	set("NetworkPolicy deucalion", "spec podSelector matchLabels", nodes)
	set("NetworkPolicy deucalion", "spec ingress 1 from", []any{map[string]any{"podSelector": map[string]any{"matchLabels": nodes}}})
	set("Service deucalion", "metadata labels", maps.Clone(nodes))
	set("Service deucalion", "metadata labels deucalion/service", "deucalion")
}

// addChartConfig restricts the scrape job to the pods of the release.
func addChartConfig(o objects) {
	const relabel = "  relabel_configs:\n"
	const ownPods = "  - {source_labels: [__meta_kubernetes_pod_name], action: keep, regex: 'deucalion-[0-9]+'}\n"
	files := field(o["ConfigMap deucalion"], "data").(map[string]any)
	files["prometheus.yml"] = strings.ReplaceAll(files["prometheus.yml"].(string), relabel, relabel+ownPods)
}

// kustomized returns the manifests in deploy/kubernetes with their kustomization applied.
func kustomized(t *testing.T) objects {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(kubernetesDir, "kustomization.yaml"))
	require.NoError(t, err)
	var k struct {
		Labels    []struct{ Pairs map[string]any }
		Resources []string
		Images    []struct{ Name, NewTag string }
	}
	require.NoError(t, yaml.Unmarshal(text, &k))
	out := objects{}
	for _, name := range k.Resources {
		text, err := os.ReadFile(filepath.Join(kubernetesDir, name))
		require.NoError(t, err)
		out.add(t, string(text))
	}
	for key, o := range out {
		metadata := o["metadata"].(map[string]any)
		require.NotContains(t, metadata, "labels")
		metadata["labels"] = k.Labels[0].Pairs
		if strings.HasPrefix(key, "StatefulSet ") {
			container := containerOf(o)
			require.Equal(t, k.Images[0].Name, container["image"])
			container["image"] = k.Images[0].Name + ":" + k.Images[0].NewTag
		}
	}
	addReleaseFields(t, out)
	return out
}

func containerOf(set map[string]any) map[string]any {
	pod := set["spec"].(map[string]any)["template"].(map[string]any)["spec"].(map[string]any)
	return pod["containers"].([]any)[0].(map[string]any)
}

// TestChartMatchesManifests checks that the chart with default values renders the same objects as
// kubectl builds from deploy/kubernetes. test/deploy/guides validates those objects as an API server
// would.
func TestChartMatchesManifests(t *testing.T) {
	want, got := kustomized(t), render(t, "deucalion", nil)
	require.Equal(t, slices.Sorted(maps.Keys(want)), slices.Sorted(maps.Keys(got)))
	for key := range want {
		require.Equal(t, want[key], got[key], key)
	}
}

// TestGuide checks that the "helm install" command in the Kubernetes guide names the file that
// "helm package" writes, and selects the image that the guide pushes.
func TestGuide(t *testing.T) {
	text, err := os.ReadFile("../../../docs/how-to/kubernetes.md")
	require.NoError(t, err)
	m := regexp.MustCompile(`(?s)helm install (\S+) (\S+\.tgz) .*? --set (\S+)`).FindStringSubmatch(string(text))
	require.NotNil(t, m)
	chart, err := loader.Load(chartDir)
	require.NoError(t, err)
	require.Equal(t, chart.Name()+"-"+chart.Metadata.Version+".tgz", m[2])
	values, err := strvals.Parse(m[3])
	require.NoError(t, err)
	got := render(t, m[1], values)
	require.Contains(t, string(text), "docker push "+containerOf(got["StatefulSet "+m[1]])["image"].(string)+"\n")
}

// TestValues checks that each chart value affects the rendered objects.
func TestValues(t *testing.T) {
	got := render(t, "metrics", map[string]any{
		"image":     map[string]any{"repository": "registry.example.com/deucalion", "tag": "v1"},
		"replicas":  5,
		"resources": map[string]any{"limits": map[string]any{"memory": "8Gi"}},
		"storage":   map[string]any{"size": "100Gi", "className": "fast"},
		"retention": "30d", "extraArgs": []any{"--web.enable-admin-api", "--log.format=json"},
		"config": "global: {scrape_interval: 5s}\n", "rules": "groups: []\n",
		"serviceMonitor": map[string]any{"enabled": true, "interval": "30s", "labels": map[string]any{"release": "prometheus"}},
	})
	text, err := yaml.Marshal(got["StatefulSet metrics"])
	require.NoError(t, err)
	var set appsv1.StatefulSet
	require.NoError(t, yaml.UnmarshalStrict(text, &set))
	require.EqualValues(t, 5, *set.Spec.Replicas)
	require.Equal(t, "metrics-nodes", set.Spec.ServiceName)
	require.Contains(t, got, "Service metrics-nodes")
	c := set.Spec.Template.Spec.Containers[0]
	require.Equal(t, "registry.example.com/deucalion:v1", c.Image)
	require.Subset(t, c.Args, []string{
		"--cluster.bootstrap-expect=3", "--cluster.peer=metrics-nodes:9190", "--storage.tsdb.retention.time=30d",
		"--web.enable-admin-api", "--log.format=json",
	})
	require.Equal(t, "8Gi", c.Resources.Limits.Memory().String())
	claim := set.Spec.VolumeClaimTemplates[0].Spec
	require.Equal(t, "100Gi", claim.Resources.Requests.Storage().String())
	require.Equal(t, "fast", *claim.StorageClassName)
	require.Equal(t, "metrics", set.Spec.Template.Spec.Volumes[0].ConfigMap.Name)
	require.Equal(t, map[string]any{"prometheus.yml": "global: {scrape_interval: 5s}\n", "rules.yml": "groups: []\n"}, got["ConfigMap metrics"]["data"])

	monitor := got["ServiceMonitor metrics"]
	require.Equal(t, map[string]any{"app.kubernetes.io/name": "metrics", "release": "prometheus"}, monitor["metadata"].(map[string]any)["labels"])
	require.Equal(t, []any{map[string]any{"port": "http", "interval": "30s"}}, monitor["spec"].(map[string]any)["endpoints"])
	for key, o := range got {
		name := o["metadata"].(map[string]any)["name"].(string)
		require.True(t, strings.HasPrefix(name, "metrics"), key)
	}
	rendered, err := yaml.Marshal(got)
	require.NoError(t, err)
	require.NotContains(t, string(rendered), "name: deucalion-nodes")
}

// TestKubernetesFlagInExtraArgs checks that extraArgs can set or clear --cluster.kubernetes. A node
// does not start if a flag is repeated.
func TestKubernetesFlagInExtraArgs(t *testing.T) {
	for _, flag := range []string{"--cluster.kubernetes", "--no-cluster.kubernetes"} {
		got := render(t, "metrics", map[string]any{"extraArgs": []any{flag}})
		args := slices.DeleteFunc(containerOf(got["StatefulSet metrics"])["args"].([]any), func(arg any) bool {
			return !strings.HasSuffix(arg.(string), "cluster.kubernetes")
		})
		require.Equal(t, []any{flag}, args)
	}
}

// TestReceiverValue checks that only a choice becomes a flag, because either flag lets a node
// serve whether or not the cluster has the receiver.
func TestReceiverValue(t *testing.T) {
	const on, off = "--web.enable-remote-write-receiver", "--no-web.enable-remote-write-receiver"
	for _, c := range []struct {
		values map[string]any
		want   []any
	}{
		{map[string]any{}, []any{}},
		{map[string]any{"enableRemoteWriteReceiver": true}, []any{on}},
		{map[string]any{"enableRemoteWriteReceiver": false}, []any{off}},
		{map[string]any{"enableRemoteWriteReceiver": true, "extraArgs": []any{on}}, []any{on}},
		{map[string]any{"enableRemoteWriteReceiver": true, "extraArgs": []any{off}}, []any{off}},
	} {
		got := render(t, "metrics", c.values)
		args := slices.DeleteFunc(containerOf(got["StatefulSet metrics"])["args"].([]any), func(arg any) bool {
			return !strings.HasSuffix(arg.(string), "remote-write-receiver")
		})
		require.Equal(t, c.want, args, c.values)
	}
}

// TestObjectStorage checks that the objstore value mounts the secret and sets external labels. A
// node with object storage does not start without external labels.
func TestObjectStorage(t *testing.T) {
	got := render(t, "metrics", map[string]any{"objstore": "bucket"})
	text, err := yaml.Marshal(got["StatefulSet metrics"])
	require.NoError(t, err)
	var set appsv1.StatefulSet
	require.NoError(t, yaml.UnmarshalStrict(text, &set))
	pod := set.Spec.Template.Spec
	require.Contains(t, pod.Containers[0].Args, "--objstore.config-file=/etc/objstore/objstore.yml")
	at := slices.IndexFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Secret != nil && v.Secret.SecretName == "bucket" })
	require.GreaterOrEqual(t, at, 0)
	require.Contains(t, pod.Containers[0].VolumeMounts, corev1.VolumeMount{Name: pod.Volumes[at].Name, MountPath: "/etc/objstore", ReadOnly: true})
	var config struct {
		Global struct {
			Labels map[string]string `json:"external_labels"`
		}
	}
	data := got["ConfigMap metrics"]["data"].(map[string]any)["prometheus.yml"].(string)
	require.NoError(t, yaml.Unmarshal([]byte(data), &config))
	require.Equal(t, map[string]string{"cluster": "monitoring-metrics"}, config.Global.Labels)
}

func TestWrongValuesAreNamed(t *testing.T) {
	chart, err := loader.Load(chartDir)
	require.NoError(t, err)
	for key, value := range map[string]any{
		"replicas": "three", "retention": 30, "extraArgs": "--log.level=debug", "terminationGracePeriodSeconds": 30,
		"storage": map[string]any{"size": "50GB"}, "podAnnotations": map[string]any{"a": true}, "objstore": map[string]any{"type": "S3"},
		"serviceMesh": "consul", "openShift": "yes", "backup": map[string]any{"tempVolumeSize": "50GB"},
	} {
		_, err := chartutil.ToRenderValues(chart, map[string]any{key: value}, chartutil.ReleaseOptions{Name: "metrics"}, nil)
		require.ErrorContains(t, err, key)
	}
}
