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
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"

	"github.com/deucaliondb/deucalion/test/operator"
)

const made = "../deploy/testdata/operator.json"

var update = flag.Bool("update", false, "write what the Operator makes now")

// blocks are the YAML texts of a guide.
func blocks(t *testing.T, guide string) (out []string) {
	t.Helper()
	text, err := os.ReadFile("../../docs/how-to/" + guide)
	require.NoError(t, err)
	for _, m := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(string(text), -1) {
		out = append(out, m[1])
	}
	return out
}

// The Operator takes the object of the guide, word by word, and makes of it what test/deploy starts.
func TestGuide(t *testing.T) {
	all := blocks(t, "kubernetes.md")
	got, err := operator.Make([]byte(all[0]))
	require.NoError(t, err)
	if *update {
		require.NoError(t, os.WriteFile(made, got, 0o644))
	}
	want, err := os.ReadFile(made)
	require.NoError(t, err)
	require.Equal(t, string(want), string(got), "write it anew: cd test/operator && go test -update")
}

// The values for kube-prometheus-stack say the same. Its template copies fields into the object, but for two.
func TestValues(t *testing.T) {
	all := blocks(t, "kubernetes.md")
	var p v1.Prometheus
	require.NoError(t, yaml.UnmarshalStrict([]byte(all[0]), &p))
	values := strings.NewReplacer(
		"image: {registry: registry.example.com, repository: deucalion, tag: v0.1.0}", "image: registry.example.com/deucalion:v0.1.0",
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

// Each shard is a StatefulSet of its own, and so a cluster, see package cluster/statefulset. The label that tells them apart comes from the program that writes the
// configuration into the pod. The Service finds the pods of one shard.
func TestShards(t *testing.T) {
	all := blocks(t, "sharding.md")
	text, err := operator.Make([]byte(all[0]))
	require.NoError(t, err)
	var got operator.Made
	require.NoError(t, json.Unmarshal(text, &got))
	require.Len(t, got.Sets, 2)
	require.Contains(t, got.Config, "shard: $(SHARD)")
	var service corev1.Service
	require.NoError(t, yaml.UnmarshalStrict([]byte(all[1]), &service))
	for i, set := range got.Sets {
		pod := set.Spec.Template
		require.Equal(t, i == 0, labels.SelectorFromSet(service.Spec.Selector).Matches(labels.Set(pod.Labels)))
		reloader := pod.Spec.Containers[1]
		require.Equal(t, "config-reloader", reloader.Name)
		require.Contains(t, reloader.Env, corev1.EnvVar{Name: "SHARD", Value: strconv.Itoa(i)})
	}
}
