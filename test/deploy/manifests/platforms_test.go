// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

const (
	openShiftAPI = "security.openshift.io/v1"
	autopilotAPI = "auto.gke.io/v1"
	withJobs     = "extraArgs: [--web.enable-admin-api]\nrestore: {enabled: true}\n"
	withBackup   = withJobs + "backup: {enabled: true, objstore: b}\n"
)

// renderWithHooks returns all objects of a release, on a cluster that has the given further APIs.
func renderWithHooks(t *testing.T, release, values string, apis ...string) objects {
	t.Helper()
	parsed, err := chartutil.ReadValues([]byte(values))
	require.NoError(t, err)
	files, err := renderFiles(t, release, parsed, apis...)
	require.NoError(t, err)
	all := releaseObjects(t, files)
	all.add(t, files[checkFile])
	return all
}

func toJSON(t *testing.T, value any) string {
	t.Helper()
	text, err := json.Marshal(value)
	require.NoError(t, err)
	return string(text)
}

// podTemplates returns the templates of the nodes and of all Jobs.
func podTemplates(all objects) map[string]any {
	templates := map[string]any{}
	for key, o := range all {
		for _, path := range []string{"spec template", "spec jobTemplate spec template"} {
			if template := field(o, path); template != nil {
				templates[key] = template
			}
		}
	}
	return templates
}

func TestKubeVersion(t *testing.T) {
	chart, err := loader.Load(chartDir)
	require.NoError(t, err)
	for version, want := range map[string]bool{
		"v1.30.0": true, "v1.30.0-eks-036c24b": true, "v1.31.2-gke.100": true, "v1.34.1+k3s1": true,
		"v1.29.15": false, "v1.29.8-gke.100": false,
	} {
		assert.Equal(t, want, chartutil.IsCompatibleRange(chart.Metadata.KubeVersion, version), version)
	}
}

func TestUserAndGroups(t *testing.T) {
	const (
		rest     = "runAsNonRoot: true, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}"
		assigned = "{" + rest + "}"
		fixed    = "{runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534, " + rest + "}"
		removed  = "podSecurityContext: {runAsUser: false, runAsGroup: false, fsGroup: false}"
	)
	for _, c := range []struct{ values, api, want string }{
		{"", "", fixed},
		{"", openShiftAPI, assigned},
		{"openShift: true", "", assigned},
		{"openShift: false", openShiftAPI, fixed},
		{removed, "", assigned},
		{removed, openShiftAPI, assigned},
		{"podSecurityContext: {fsGroup: 0}", openShiftAPI, "{fsGroup: 0, " + rest + "}"},
	} {
		templates := podTemplates(renderWithHooks(t, "m", withBackup+c.values, c.api))
		require.Len(t, templates, 4, "the nodes, the check, the backup and the restore")
		for key, template := range templates {
			assert.YAMLEq(t, c.want, toJSON(t, field(template, "spec securityContext")), "%s: %+v", key, c)
		}
	}
}

func TestFalseRemovesDefaultsButKeepsBooleans(t *testing.T) {
	_, pod := renderPod(t, "affinity: {podAntiAffinity: false}\n"+
		"securityContext: {capabilities: false, privileged: false, allowPrivilegeEscalation: false}")
	require.Nil(t, pod.Spec.Affinity.PodAntiAffinity)
	require.YAMLEq(t, "{privileged: false, allowPrivilegeEscalation: false, readOnlyRootFilesystem: true}",
		toJSON(t, pod.Spec.Containers[0].SecurityContext))
}

// A later values file may remove a key that an earlier one has set, and that has no default.
func TestFalseRemovesKeysWithoutDefault(t *testing.T) {
	const values = "affinity: {nodeAffinity: false}\nsecurityContext: {runAsUser: false}\n" +
		"podSecurityContext: {supplementalGroups: false}"
	want := podTemplates(renderWithHooks(t, "m", withBackup))
	require.Equal(t, want, podTemplates(renderWithHooks(t, "m", withBackup+values)))
}

func TestServiceMesh(t *testing.T) {
	for mesh, want := range map[string]struct{ ports, annotation string }{
		"istio":   {"[{port: http}, {port: 15008}]", "sidecar.istio.io/nativeSidecar"},
		"linkerd": {"[{port: http}, {port: 4143}]", "config.beta.linkerd.io/proxy-enable-native-sidecar"},
	} {
		all := renderWithHooks(t, "m", withBackup+"podAnnotations: {team: a}\nserviceMesh: "+mesh)
		assert.YAMLEq(t, "{ports: "+want.ports+"}", toJSON(t, field(all["NetworkPolicy m"], "spec ingress 0")))
		templates := podTemplates(all)
		for _, key := range []string{"StatefulSet m", "CronJob m-backup", "CronJob m-restore"} {
			assert.Equal(t, "true", field(templates[key], "metadata annotations "+want.annotation), key)
		}
		assert.Equal(t, "a", field(templates["StatefulSet m"], "metadata annotations team"))
	}

	all := renderWithHooks(t, "m", "serviceMesh: istio\nservice: {port: 80}")
	assert.Equal(t, "tcp", field(all["Service m"], "spec ports 0 appProtocol"))
	assert.YAMLEq(t, "{name: tcp-http, port: 9090, targetPort: http}", toJSON(t, field(all["Service m-nodes"], "spec ports 1")))
}

func TestSpaceForTemporaryBlocks(t *testing.T) {
	const disk = "{name: data, emptyDir: {}}"
	claim := func(class string) string {
		return "{name: data, ephemeral: {volumeClaimTemplate: {spec: " +
			"{accessModes: [ReadWriteOnce], storageClassName: " + class + ", resources: {requests: {storage: 40Gi}}}}}}"
	}
	for _, c := range []struct{ backup, api, request, volume string }{
		{"", "", "null", disk},
		{"", autopilotAPI, "8Gi", disk},
		{"resources: {requests: null}", autopilotAPI, "8Gi", disk},
		{"resources: {requests: {ephemeral-storage: 2Gi}}", autopilotAPI, "2Gi", disk},
		{"resources: {limits: {ephemeral-storage: 2Gi}}", autopilotAPI, "null", disk},
		{"tempVolumeSize: 40Gi", autopilotAPI, "null", claim("fast")},
		{"tempVolumeSize: 40Gi, tempVolumeClassName: cheap", "", "null", claim("cheap")},
	} {
		values := withJobs + "storage: {className: fast}\nbackup: {enabled: true, objstore: b, " + c.backup + "}"
		templates := podTemplates(renderWithHooks(t, "m", values, c.api))
		for _, key := range []string{"CronJob m-backup", "CronJob m-restore"} {
			pod := field(templates[key], "spec")
			assert.YAMLEq(t, c.request, toJSON(t, field(pod, "containers 0 resources requests ephemeral-storage")), "%+v", c)
			assert.YAMLEq(t, c.volume, toJSON(t, field(pod, "volumes 1")), "%+v", c)
		}
	}
}

func labelsAt(t *testing.T, object any, path string) labels.Set {
	t.Helper()
	var set labels.Set
	require.NoError(t, json.Unmarshal([]byte(toJSON(t, field(object, path))), &set))
	return set
}

// selects reports whether a label selector matches.
func selects(t *testing.T, selector any, set labels.Set) bool {
	t.Helper()
	var decoded metav1.LabelSelector
	require.NoError(t, json.Unmarshal([]byte(toJSON(t, selector)), &decoded))
	parsed, err := metav1.LabelSelectorAsSelector(&decoded)
	require.NoError(t, err)
	return parsed.Matches(set)
}

// The pods have no label with their own name here, because Cilium ignores it.
func TestNetworkPolicySelectsOnlyTheNodes(t *testing.T) {
	all := renderWithHooks(t, "prometheus", withBackup)
	policy, templates := all["NetworkPolicy prometheus"], podTemplates(all)
	other := renderWithHooks(t, "other", "nameOverride: prometheus")["StatefulSet other-prometheus"]
	operator := labels.Set{
		"app.kubernetes.io/name": "prometheus", "app.kubernetes.io/instance": "prometheus", "app.kubernetes.io/component": "prometheus",
	}
	for name, c := range map[string]struct {
		pod            labels.Set
		selected, peer bool
	}{
		"node":            {labelsAt(t, templates["StatefulSet prometheus"], "metadata labels"), true, true},
		"backup":          {labelsAt(t, templates["CronJob prometheus-backup"], "metadata labels"), false, false},
		"another release": {labelsAt(t, other, "spec template metadata labels"), false, false},
		"the Operator's":  {operator, false, false},
	} {
		assert.Equal(t, c.selected, selects(t, field(policy, "spec podSelector"), c.pod), name)
		peer := false
		for _, source := range field(policy, "spec ingress 1 from").([]any) {
			peer = peer || selects(t, field(source, "podSelector"), c.pod)
		}
		assert.Equal(t, c.peer, peer, name)
	}
}

// Argo CD renders without a cluster, and may overwrite the instance label of each object.
func TestTwoReleasesWithOneName(t *testing.T) {
	const values = "nameOverride: db\nserviceMonitor: {enabled: true}"
	all := renderWithHooks(t, "a", values)
	maps.Copy(all, renderWithHooks(t, "b", values))
	for name, own := range map[string]bool{"a-db": true, "b-db": false} {
		pod := labelsAt(t, all["StatefulSet "+name], "spec template metadata labels")
		pod[appsv1.StatefulSetPodNameLabel] = name + "-0"
		for _, key := range []string{"Service a-db", "Service a-db-nodes"} {
			assert.Equal(t, own, labelsAt(t, all[key], "spec selector").AsSelector().Matches(pod), "%s and %s", key, name)
		}
		assert.Equal(t, own, selects(t, field(all["PodDisruptionBudget a-db"], "spec selector"), pod), name)
		assert.Equal(t, own, selects(t, field(all["NetworkPolicy a-db"], "spec podSelector"), pod), name)

		service := labelsAt(t, all["Service "+name], "metadata labels")
		service["app.kubernetes.io/instance"] = "application"
		assert.Equal(t, own, selects(t, field(all["ServiceMonitor a-db"], "spec selector"), service), name)
	}
}

func TestReleaseIgnoresPodsThatBorrowItsName(t *testing.T) {
	own := renderWithHooks(t, "deucalion", "")
	all := renderWithHooks(t, "b", "nameOverride: deucalion")
	maps.Copy(all, own)
	var config struct {
		Jobs []struct {
			Rules []struct{ Regex string } `json:"relabel_configs"`
		} `json:"scrape_configs"`
	}
	files := field(own["ConfigMap deucalion"], "data").(map[string]any)
	require.NoError(t, yaml.Unmarshal([]byte(files["prometheus.yml"].(string)), &config))
	scraped := regexp.MustCompile("^" + config.Jobs[0].Rules[0].Regex + "$")
	for name, isOwn := range map[string]bool{"deucalion": true, "b-deucalion": false} {
		pod := labelsAt(t, all["StatefulSet "+name], "spec template metadata labels")
		for _, key := range []string{"Service deucalion", "Service deucalion-nodes"} {
			assert.Equal(t, isOwn, labelsAt(t, own[key], "spec selector").AsSelector().Matches(pod), "%s and %s", key, name)
		}
		assert.Equal(t, isOwn, scraped.MatchString(name+"-0"), name)
	}
}

func TestSimilarReleasesShareNoObject(t *testing.T) {
	long := strings.Repeat("a", 44)
	for a, b := range map[string]string{"a": "a-backup", "b": "b-restore", long + "1": long + "2", long: long + "1"} {
		other := renderWithHooks(t, b, withBackup)
		for key := range renderWithHooks(t, a, withBackup) {
			assert.NotContains(t, slices.Collect(maps.Keys(other)), key)
			if name, ok := strings.CutPrefix(key, "CronJob "); ok {
				assert.LessOrEqual(t, len(name), 52)
			}
		}
	}
}
