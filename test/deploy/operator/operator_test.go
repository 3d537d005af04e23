// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package operator_test

import (
	"encoding/json"
	"flag"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/deucaliondb/deucalion/test/deploy/operator"
)

const goldenFile = "../guides/testdata/operator.json"

var update = flag.Bool("update", false, "update the golden file with the Operator's current output")

// yamlBlocks returns the YAML code blocks of a how-to guide.
func yamlBlocks(t *testing.T, guide string) (out []string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/how-to/" + guide)
	require.NoError(t, err)
	for _, m := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		out = append(out, m[1])
	}
	return out
}

// TestGuide checks that the Operator accepts the resource in the Kubernetes guide verbatim, and
// that its output matches the golden file that test/deploy/guides runs.
func TestGuide(t *testing.T) {
	all := yamlBlocks(t, "kubernetes.md")
	got, err := operator.Generate([]byte(all[0]))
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
	all := yamlBlocks(t, "kubernetes.md")
	var p v1.Prometheus
	require.NoError(t, yaml.UnmarshalStrict([]byte(all[0]), &p))
	_, tag, _ := strings.Cut(*p.Spec.Image, ":")
	values := strings.NewReplacer(
		"image: {registry: registry.example.com, repository: deucalion, tag: "+tag+"}", "image: registry.example.com/deucalion:"+tag,
		"replicaExternalLabelNameClear: true", `replicaExternalLabelName: ""`,
	).Replace(all[1])
	var stack struct {
		Prometheus struct {
			PrometheusSpec v1.PrometheusSpec `json:"prometheusSpec"`
		} `json:"prometheus"`
	}
	require.NoError(t, yaml.UnmarshalStrict([]byte(values), &stack))
	require.Equal(t, p.Spec, stack.Prometheus.PrometheusSpec)
}

// TestShards checks the example in the sharding guide. Each shard is a separate StatefulSet and
// therefore a separate cluster (see package cluster/statefulset). The config reloader fills in the
// label that distinguishes the shards. Each Service selects the pods of one shard.
func TestShards(t *testing.T) {
	text, err := operator.Generate([]byte(yamlBlocks(t, "sharding.md")[0]))
	require.NoError(t, err)
	var got operator.Generated
	require.NoError(t, json.Unmarshal(text, &got))
	require.Len(t, got.Sets, 2)
	require.Contains(t, got.Config, "shard: $(SHARD)")
	file, err := os.ReadFile("../../../deploy/sharding/kubernetes.yaml")
	require.NoError(t, err)
	manifests := strings.Split(string(file), "\n---\n")
	require.Len(t, manifests, len(got.Sets)+1)
	var query appsv1.Deployment
	require.NoError(t, yaml.UnmarshalStrict([]byte(manifests[len(got.Sets)]), &query))
	thanos, guard := query.Spec.Template.Spec.Containers[0], query.Spec.Template.Spec.Containers[1]
	for i, set := range got.Sets {
		reloader := set.Spec.Template.Spec.Containers[1]
		require.Equal(t, "config-reloader", reloader.Name)
		require.Contains(t, reloader.Env, corev1.EnvVar{Name: "SHARD", Value: strconv.Itoa(i)})
		var service corev1.Service
		require.NoError(t, yaml.UnmarshalStrict([]byte(manifests[i]), &service))
		for j, other := range got.Sets {
			require.Equal(t, i == j, labels.SelectorFromSet(service.Spec.Selector).Matches(labels.Set(other.Spec.Template.Labels)))
		}
		require.Contains(t, thanos.Args, "--endpoint-strict="+service.Name+"."+service.Namespace+".svc:9090")
	}
	require.Contains(t, guard.Env, corev1.EnvVar{Name: "GUARD_SHARDS", Value: strconv.Itoa(len(got.Sets))})
}
