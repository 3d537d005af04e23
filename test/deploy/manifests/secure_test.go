// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	composecli "github.com/compose-spec/compose-go/v2/cli"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/yaml"
)

// addAt applies the JSON Patch operation "add" to doc, and returns the result.
func addAt(t *testing.T, doc any, path []string, value any) any {
	if len(path) == 0 {
		return value
	}
	if object, ok := doc.(map[string]any); ok {
		object[path[0]] = addAt(t, object[path[0]], path[1:], value)
		return object
	}
	list := doc.([]any)
	if path[0] == "-" {
		return append(list, value)
	}
	i, err := strconv.Atoi(path[0])
	require.NoError(t, err)
	list[i] = addAt(t, list[i], path[1:], value)
	return list
}

// TestSecureChartMatchesOverlay checks that the chart with its web values renders the same objects
// as deploy/kubernetes-secure.
func TestSecureChartMatchesOverlay(t *testing.T) {
	read := func(name string, into any) {
		text, err := os.ReadFile(filepath.Join(kubernetesDir+"-secure", name))
		require.NoError(t, err)
		require.NoError(t, yaml.Unmarshal(text, into))
	}
	want := kustomized(t)
	var patch []struct {
		Op, Path string
		Value    any
	}
	read("statefulset-patch.yaml", &patch)
	for _, p := range patch {
		require.Equal(t, "add", p.Op)
		addAt(t, want["StatefulSet deucalion"], strings.Split(p.Path, "/")[1:], p.Value)
	}
	var configMap struct{ Data map[string]string }
	read("configmap.yaml", &configMap)
	for name, text := range configMap.Data {
		addAt(t, want["ConfigMap deucalion"], []string{"data", name}, text)
	}
	addChartConfig(want)

	web := map[string]any{
		"configSecret": "deucalion-web", "tlsSecret": "deucalion-tls", "scrapeSecret": "deucalion-scrape", "roles": configMap.Data["roles.yml"],
	}
	got := render(t, "deucalion", map[string]any{"web": web})
	for key := range want {
		require.Equal(t, want[key], got[key], key)
	}
	for _, probe := range []string{"startupProbe", "livenessProbe", "readinessProbe"} {
		require.Equal(t, "HTTPS", containerOf(got["StatefulSet deucalion"])[probe].(map[string]any)["httpGet"].(map[string]any)["scheme"])
	}

	web["serverName"], web["roles"] = "metrics.example.com", map[string]any{"anonymous": []any{"read"}}
	got = render(t, "deucalion", map[string]any{"web": web, "serviceMonitor": map[string]any{"enabled": true}})
	require.YAMLEq(t, "anonymous: [read]", got["ConfigMap deucalion"]["data"].(map[string]any)["roles.yml"].(string))
	endpoints, err := yaml.Marshal(got["ServiceMonitor deucalion"]["spec"].(map[string]any)["endpoints"])
	require.NoError(t, err)
	require.YAMLEq(t, `
- port: http
  interval: 15s
  scheme: https
  tlsConfig: {ca: {secret: {name: deucalion-tls, key: ca.crt}}, serverName: metrics.example.com}
  basicAuth: {username: {name: deucalion-scrape, key: username}, password: {name: deucalion-scrape, key: password}}
`, string(endpoints))
}

// TestSecureCompose checks that the overlay keeps each node's flags and data, and replaces the
// configuration. TestLockedDown runs nodes and HAProxy with its files.
func TestSecureCompose(t *testing.T) {
	const dir = "../../../deploy/compose/"
	o, err := composecli.NewProjectOptions([]string{dir + "compose.yaml", dir + "compose.secure.yaml"}, composecli.WithName("deucalion"))
	require.NoError(t, err)
	p, err := o.LoadProject(t.Context())
	require.NoError(t, err)
	mounts := func(service string) map[string]string {
		out := map[string]string{}
		for _, v := range p.Services[service].Volumes {
			require.NotContains(t, out, v.Target)
			out[v.Target] = strings.TrimPrefix(v.Source, p.WorkingDir+"/")
		}
		return out
	}
	for _, name := range []string{"node1", "node2", "node3"} {
		node := p.Services[name]
		require.Contains(t, node.Command, "--node.id="+name)
		require.Contains(t, node.Entrypoint, "--web.roles.file=/etc/prometheus/roles.yml")
		require.Subset(t, mounts(name), map[string]string{
			"/data": name, "/etc/prometheus": "secure/config", "/etc/deucalion/secrets": "secure/secrets/node",
		})
		require.Equal(t, []string{"CMD", "/bin/deucalion", "healthcheck", "--url=https://localhost:9090/-/ready"}, []string(node.HealthCheck.Test[:4]))
	}
	require.Equal(t, "secure/datasources", mounts("grafana")["/etc/grafana/provisioning/datasources"])
	require.Contains(t, p.Services["haproxy"].Environment, "DEUCALION_NODE1")
	require.Contains(t, p.Services["haproxy"].Environment, "DEUCALION_NODE_CA")
}
