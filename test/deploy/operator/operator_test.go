// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package operator_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/deucaliondb/deucalion/test/deploy/operator"
)

const (
	goldenFile = "../guides/testdata/operator.json"

	// These files in deploy/ are the examples of the Kubernetes and sharding guides.
	resourceFile = "kubernetes-examples/operator.yaml"
	valuesFile   = "kubernetes-examples/kube-prometheus-stack.yaml"
	shardsFile   = "sharding/operator.yaml"
)

var update = flag.Bool("update", false, "update the golden file with the Operator's current output")

// deployFile returns the contents of a file in deploy/.
func deployFile(t *testing.T, name string) []byte {
	t.Helper()
	text, err := os.ReadFile("../../../deploy/" + name)
	require.NoError(t, err)
	return text
}

// TestGuide checks that the Operator accepts the resource of the Kubernetes guide verbatim, and
// that its output matches the golden file that test/deploy/guides runs.
func TestGuide(t *testing.T) {
	got, err := operator.Generate(deployFile(t, resourceFile))
	require.NoError(t, err)
	if *update {
		require.NoError(t, os.WriteFile(goldenFile, got, 0o644))
	}
	want, err := os.ReadFile(goldenFile)
	require.NoError(t, err)
	require.Equal(t, string(want), string(got), "the golden file is out of date; run: cd test/deploy/operator && go test -update")
}

// TestValues checks that the guide's values for kube-prometheus-stack describe the same resource.
// That chart's template copies all fields unchanged, except for the two that are replaced here.
func TestValues(t *testing.T) {
	var p v1.Prometheus
	require.NoError(t, yaml.UnmarshalStrict(deployFile(t, resourceFile), &p))
	_, tag, _ := strings.Cut(*p.Spec.Image, ":")
	values := strings.NewReplacer(
		"image: {registry: registry.example.com, repository: deucalion, tag: "+tag+"}", "image: registry.example.com/deucalion:"+tag,
		"replicaExternalLabelNameClear: true", `replicaExternalLabelName: ""`,
	).Replace(string(deployFile(t, valuesFile)))
	var stack struct {
		Prometheus struct {
			PrometheusSpec v1.PrometheusSpec `json:"prometheusSpec"`
		} `json:"prometheus"`
	}
	require.NoError(t, yaml.UnmarshalStrict([]byte(values), &stack))
	require.Equal(t, p.Spec, stack.Prometheus.PrometheusSpec)
}

// TestShards checks the example in the sharding guide. Each shard is a separate StatefulSet and
// therefore a separate cluster (see package cluster/kubernetes). The config reloader fills in the
// label that distinguishes the shards. Each Service selects the pods of one shard.
func TestShards(t *testing.T) {
	text, err := operator.Generate(deployFile(t, shardsFile))
	require.NoError(t, err)
	var got operator.Generated
	require.NoError(t, json.Unmarshal(text, &got))
	require.Len(t, got.Sets, 2)
	require.Contains(t, got.Config, "shard: $(SHARD)")
	var queries []corev1.PodSpec
	for _, name := range []string{"thanos-query", "thanos-query-rules"} {
		pod := manifest[appsv1.Deployment](t, "Deployment", name).Spec.Template
		service := manifest[corev1.Service](t, "Service", name).Spec
		require.Equal(t, pod.Labels, service.Selector)
		guard := pod.Spec.Containers[1]
		require.Contains(t, guard.Env, corev1.EnvVar{Name: "GUARD_LISTEN", Value: fmt.Sprint(":", service.Ports[0].Port)})
		require.Contains(t, guard.Env, corev1.EnvVar{Name: "GUARD_SHARDS", Value: strconv.Itoa(len(got.Sets))})
		queries = append(queries, pod.Spec)
	}
	for i, set := range got.Sets {
		reloader := set.Spec.Template.Spec.Containers[1]
		require.Equal(t, "config-reloader", reloader.Name)
		require.Contains(t, reloader.Env, corev1.EnvVar{Name: "SHARD", Value: strconv.Itoa(i)})
		service := manifest[corev1.Service](t, "Service", fmt.Sprint("shard-", i))
		for j, other := range got.Sets {
			require.Equal(t, i == j, labels.SelectorFromSet(service.Spec.Selector).Matches(labels.Set(other.Spec.Template.Labels)))
		}
		for _, query := range queries {
			require.Contains(t, query.Containers[0].Args, "--endpoint-strict="+service.Name+"."+service.Namespace+".svc:9090")
		}
	}
}

// TestGlobalRules checks that each rule is evaluated in one place, by default in Thanos Ruler, and
// that the Ruler sees none of the external labels.
func TestGlobalRules(t *testing.T) {
	var p v1.Prometheus
	require.NoError(t, yaml.UnmarshalStrict(deployFile(t, resourceFile), &p))
	require.NoError(t, yaml.UnmarshalStrict(deployFile(t, shardsFile), &p))
	ruler := manifest[v1.ThanosRuler](t, "ThanosRuler", "global").Spec
	inShards, err := metav1.LabelSelectorAsSelector(p.Spec.RuleSelector)
	require.NoError(t, err)
	inRuler, err := metav1.LabelSelectorAsSelector(ruler.RuleSelector)
	require.NoError(t, err)
	for _, rule := range []labels.Set{{}, {"role": "alert-rules"}, {"evaluate-in": "typo"}, {"evaluate-in": "shards"}} {
		require.Equal(t, rule["evaluate-in"] == "shards", inShards.Matches(rule), rule)
		require.NotEqual(t, inShards.Matches(rule), inRuler.Matches(rule), rule)
	}

	resource, err := yaml.Marshal(p)
	require.NoError(t, err)
	text, err := operator.Generate(resource)
	require.NoError(t, err)
	var got operator.Generated
	require.NoError(t, json.Unmarshal(text, &got))
	require.Contains(t, got.Sets[0].Spec.Template.Spec.Containers[0].Args, "--web.enable-remote-write-receiver")
	var config struct {
		Global struct {
			ExternalLabels map[string]string `json:"external_labels"`
		} `json:"global"`
	}
	require.NoError(t, yaml.Unmarshal([]byte(got.Config), &config))
	require.Contains(t, config.Global.ExternalLabels, "shard")
	require.Equal(t, []string{"thanos-query-rules.monitoring.svc:10902"}, ruler.QueryEndpoints)
	query := manifest[appsv1.Deployment](t, "Deployment", "thanos-query-rules").Spec.Template.Spec.Containers[0]
	for name := range config.Global.ExternalLabels {
		require.Contains(t, query.Args, "--query.replica-label="+name)
	}

	var example v1.PrometheusRuleSpec
	require.NoError(t, yaml.UnmarshalStrict(deployFile(t, "sharding/rules.yml"), &example))
	require.Subset(t, example.Groups, manifest[v1.PrometheusRule](t, "PrometheusRule", "sharding").Spec.Groups)
}

// manifest returns an object of the sharding example, which must have no unknown fields.
func manifest[T any](t *testing.T, kind, name string) (object T) {
	t.Helper()
	file := deployFile(t, "sharding/kubernetes.yaml")
	for text := range strings.SplitSeq(string(file), "\n---\n") {
		if strings.Contains(text, "kind: "+kind+"\nmetadata: {name: "+name+",") {
			require.NoError(t, yaml.UnmarshalStrict([]byte(text), &object))
			return object
		}
	}
	t.Fatalf("the example has no %s %s", kind, name)
	return object
}
