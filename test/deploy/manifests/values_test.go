// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"encoding/json"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"helm.sh/helm/v3/pkg/chartutil"
	"sigs.k8s.io/yaml"
)

// field follows a path of keys and indexes that are separated by spaces, also into YAML text.
func field(doc any, path string) any {
	for key := range strings.FieldsSeq(path) {
		if text, ok := doc.(string); ok {
			_ = yaml.Unmarshal([]byte(text), &doc) // The result is nil otherwise.
		}
		object, _ := doc.(map[string]any)
		list, _ := doc.([]any)
		doc = object[key]
		if i, err := strconv.Atoi(key); err == nil && i < len(list) {
			doc = list[i]
		}
	}
	return doc
}

func renderYAML(t *testing.T, values string) (map[string]string, error) {
	t.Helper()
	parsed, err := chartutil.ReadValues([]byte(values))
	require.NoError(t, err)
	return renderFiles(t, "m", parsed)
}

// scheduled returns the values for backups on a cron schedule.
func scheduled(cron string) string {
	return "extraArgs: [--web.enable-admin-api]\nbackup: {enabled: true, objstore: s, schedule: '" + cron + "'}"
}

func TestEffectOfValues(t *testing.T) {
	const (
		pod    = "StatefulSet m/spec template spec "
		config = "ConfigMap m/data prometheus.yml "
		nodes  = "{app.kubernetes.io/name: m, app.kubernetes.io/instance: m, app.kubernetes.io/component: deucalion}"
		bucket = "extraArgs: [--web.enable-admin-api]\nbackup: {enabled: true, objstore: b, keep: 0}"
		route  = "httpRoute: {enabled: true, parentRefs: [{name: g}, {name: s, group: '', kind: Service}]}\nservice: {port: 80}"
		jobs   = "kubernetesMonitoring: {enabled: true, verifyKubelets: true, jobs: " +
			"{kubernetes-api-servers: false, kubernetes-nodes: {honor_labels: false, relabel_configs: [{action: drop}]}}}"
	)
	for _, c := range []struct{ values, where, want string }{
		{"extraContainers: [{name: a}]", pod + "containers 1", "{name: a}"},
		{"extraContainers: [{ports: [{containerPort: 80}]}]", "NetworkPolicy m/spec ingress 0 ports 1 port", "80"},
		{"extraInitContainers: [{name: a}]", pod + "initContainers", "[{name: a}]"},
		{"image: {pullPolicy: Always}", pod + "containers 0 imagePullPolicy", "Always"},
		{"priorityClassName: high", pod + "priorityClassName", "high"},
		{"resources: {limits: null}", pod + "containers 0 resources limits", "null"},
		{"topologySpreadConstraints: [{maxSkew: 2}]", pod + "topologySpreadConstraints", "[{maxSkew: 2, labelSelector: {matchLabels: " + nodes + "}}]"},
		{"podLabels: {a: b}", "StatefulSet m/spec template metadata labels a", "b"},
		{"nameOverride: db", "StatefulSet m-db/spec selector matchLabels", "{app.kubernetes.io/name: db}"},
		{"service: {type: NodePort, port: 80, nodePort: 30080}", "Service m/spec ports", "[{name: http, port: 80, targetPort: http, nodePort: 30080}]"},
		{"service: {sessionAffinity: ClientIP}", "Service m/spec sessionAffinity", "ClientIP"},
		{"service: {annotations: {a: b}}", "Service m/metadata annotations", "{a: b}"},
		{"image: {repository: 'r:5000/d', tag: a}", pod + "containers 0 image", "r:5000/d:a"},
		{"image: {repository: 'r/d:1.0@sha256', tag: a}", pod + "containers 0 image", "r/d:1.0@sha256:a"},
		{"ingress: {enabled: true, hosts: ['*.a']}", "Ingress m/spec rules 0 host", "'*.a'"},
		{"ingress: {enabled: true, hosts: [{host: a, paths: [{path: /b}]}]}", "Ingress m/spec rules 0 http paths 0 path", "/b"},
		{"ingress: {enabled: true}\nextraArgs: [--web.route-prefix=p]", "Ingress m/spec rules 0 http paths 0 path", "/p"},
		{route, "HTTPRoute m/spec rules 0 backendRefs", "[{group: '', kind: Service, name: m, port: 80, weight: 1}]"},
		{route, "HTTPRoute m/spec parentRefs", "[{group: gateway.networking.k8s.io, kind: Gateway, name: g}, {group: '', kind: Service, name: s}]"},
		{"", "StatefulSet m/spec volumeClaimTemplates 0 kind", "PersistentVolumeClaim"},
		{"networkPolicy: {enabled: false}", "NetworkPolicy m/kind", "null"},
		{"networkPolicy: {extraIngress: [{ports: [{port: 15020}]}]}", "NetworkPolicy m/spec ingress 2", "{ports: [{port: 15020}]}"},
		{"ingress: {enabled: true, hosts: [a/b]}", "Ingress m/spec rules 0 host", "a"},
		{"storage: {className: '-'}", "StatefulSet m/spec volumeClaimTemplates 0 spec storageClassName", "''"},
		{"extraScrapeConfigs: '- job_name: {{ .Release.Name }}'", config + "scrape_configs 1 job_name", "m"},
		{"kubernetesMonitoring: {enabled: true, jobs: {kubernetes-pods: {enabled: false}}}", config + "scrape_configs 5", "null"},
		{"serviceMonitor: {enabled: true}", "ServiceMonitor m/spec selector matchLabels", "{app.kubernetes.io/name: m, app.kubernetes.io/component: deucalion, deucalion/service: m}"},
		{"rbac: {create: false}", "Role m/kind", "null"},
		{"rbac: {extraClusterRules: [{verbs: [list]}]}", "ClusterRole deucalion:monitoring:m/rules", "[{verbs: [list]}]"},
		{"extraObjects: [{kind: A, metadata: {name: '{{ .Release.Name }}'}}]", "A m/kind", "A"},
		{bucket, "CronJob m-backup/spec jobTemplate spec template spec containers 0 args 2", "--to=/backups/objstore.yml"},
		{bucket, "CronJob m-backup/spec jobTemplate spec template spec containers 0 args 3", "--keep=0"},
		{bucket, "CronJob m-backup/spec jobTemplate spec activeDeadlineSeconds", "null"},
		{strings.Replace(bucket, "keep: 0", "activeDeadlineSeconds: 43200", 1), "CronJob m-backup/spec jobTemplate spec activeDeadlineSeconds", "null"},
		{strings.Replace(bucket, "keep: 0", "activeDeadlineSeconds: 600", 1), "CronJob m-backup/spec jobTemplate spec activeDeadlineSeconds", "600"},
		{bucket, pod + "containers 0 env 3", "{name: DEUCALION_BACKUP_INTERVAL, value: 1d}"},
		{scheduled("*/30 1-5 * * *"), pod + "containers 0 env 3 value", "1d"},
		{scheduled("0 2 * * 1-5"), pod + "containers 0 env 3 value", "1w"},
		{scheduled("@weekly"), pod + "containers 0 env 3 value", "1w"},
		{scheduled("0 2 1,15 * *"), pod + "containers 0 env 3 value", "31d"},
		{scheduled("0 2 1 */3 *"), pod + "containers 0 env 3 value", "1y"},
		{"", pod + "containers 0 env 3", "null"},

		{"ruleFiles: {a.yml: {groups: []}, b.yml: null}", config + "rule_files", "[rules.yml, discovery-alerts.yml, deucalion-alerts.yml, a.yml]"},
		{"ruleFiles: {a.yml: '{{ $value }}'}", "ConfigMap m/data a.yml", "'{{ $value }}'"},
		{"config: 'remote_write: [{url: a}]'\nremoteWrite: [{url: b}]", config + "remote_write", "[{url: a}, {url: b}]"},
		{"extraConfig: {global: {scrape_interval: 1m}}", config + "global", "{scrape_interval: 1m, evaluation_interval: 15s}"},
		{`extraScrapeConfigs: "\ufeff---\r\n  - job_name: 'no' # on\r\n    x: [10.0.0.1]\r\n"`, config + "scrape_configs 1", "{job_name: 'no', x: [10.0.0.1]}"},
		{"extraScrapeConfigs: [{sample_limit: 10000000}]", config + "scrape_configs 1 sample_limit", "10000000"},
		{jobs, config + "scrape_configs 1 job_name", "kubernetes-nodes"},
		{jobs, config + "scrape_configs 1 honor_labels", "false"},
		{jobs, config + "scrape_configs 1 relabel_configs 3", "{action: drop}"},
		{jobs, config + "scrape_configs 2 tls_config insecure_skip_verify", "false"},
	} {
		files, err := renderYAML(t, c.values)
		require.NoError(t, err, c.values)
		object, path, _ := strings.Cut(c.where, "/")
		got, err := json.Marshal(field(releaseObjects(t, files)[object], path))
		require.NoError(t, err)
		assert.YAMLEq(t, c.want, string(got), c.values)
		assert.NotContains(t, files[notesFile], "unknown", c.values)
	}
}

func TestRefusedValues(t *testing.T) {
	for values, reason := range map[string]string{
		"backup: {enabled: true}":                          "backup.existingClaim",
		"backup: {enabled: true, existingClaim: a}":        "--web.enable-admin-api",
		"serviceAccount: {create: false}":                  "serviceAccount.name",
		"podLabels: {app.kubernetes.io/name: a}":           "podLabels cannot change",
		"resources: {limits: {cpu: 500m}}":                 "lower resources.requests.cpu",
		"extraArgs: [web.enable-lifecycle]":                "write --web.enable-lifecycle",
		"extraArgs: ['--web.listen-address=:8080']":        "must keep port 9090",
		"image: {repository: 'r/d:1.0'}":                   "move that to image.tag",
		"fullnameOverride: Metrics":                        "lowercase",
		"httpRoute: {enabled: true}":                       "parentRefs",
		"ruleFiles: {rules.yml: a}":                        "already a file named rules.yml",
		"extraScrapeConfigs: 'scrape_configs: []'":         "not a YAML list of jobs",
		"extraScrapeConfigs: '- labels: {country: no}'":    `unquoted value "no"`,
		"config: 'version: 1.10'\nremoteWrite: [{url: a}]": `unquoted value "1.10"`,
		"config: 'a: ['\nremoteWrite: [{url: a}]":          "config is not a YAML map",

		"kubernetesMonitoring: {enabled: true, jobs: {kubelet: false}}": "there is no job kubelet",
	} {
		_, err := renderYAML(t, values)
		assert.ErrorContains(t, err, reason, values)
	}
}

// "helm template" does not print the notes.
func TestUnknownValues(t *testing.T) {
	files, err := renderYAML(t, "retension: 1d\nservice: {servicePort: 80}\nglobal: {a: b}")
	require.NoError(t, err)
	for _, name := range []string{notesFile, "deucalion/templates/statefulset.yaml"} {
		require.Contains(t, files[name], `no effect: "retension", "service.servicePort".`)
	}
}

func TestSizeWithoutUnit(t *testing.T) {
	files, err := renderYAML(t, "storage: {size: 50}")
	require.NoError(t, err)
	for _, name := range []string{notesFile, "deucalion/templates/statefulset.yaml"} {
		require.Contains(t, files[name], "WARNING: storage.size is 50,")
	}
}
