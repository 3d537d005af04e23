// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// exporter is an annotated pod without a declared port, and an annotated Service for it.
const exporter = `
apiVersion: v1
kind: Pod
metadata:
  name: exporter
  labels: {app.kubernetes.io/name: prometheus, app.kubernetes.io/instance: prometheus}
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080", prometheus.io/path: /pod.txt}
spec:
  terminationGracePeriodSeconds: 1
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  volumes: [{name: www, emptyDir: {}}]
  containers:
  - name: exporter
    image: test/busybox:1
    command: [sh, -c, "cd /www; echo from_pod 1 >pod.txt; echo from_service 1 >service.txt; busybox httpd -f -p 8080"]
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
    volumeMounts: [{name: www, mountPath: /www}]
---
apiVersion: v1
kind: Service
metadata:
  name: exporter
  labels: {app.kubernetes.io/name: prometheus-node-exporter}
  annotations: {prometheus.io/scrape: "true", prometheus.io/path: /service.txt}
spec:
  selector: {app.kubernetes.io/name: prometheus}
  ports: [{port: 8080}]
`

func (s *site) startExporter() {
	s.write("exporter.yaml", exporter)
	s.awaitOutput("kubectl apply -f exporter.yaml", "pod/exporter") // The service account appears with a delay.
	s.run("kubectl wait pod/exporter --for=condition=Ready --timeout=1h")
}

func TestMonitorsKubernetes(t *testing.T) {
	s := newSite(t)
	s.startExporter()
	s.upgrade("--set kubernetesMonitoring.enabled=true")
	for job, targets := range map[string]float64{"deucalion": 3, "kubernetes-api-servers": 1, "kubernetes-nodes": 3, "kubernetes-nodes-cadvisor": 3} {
		s.awaitValue(fmt.Sprintf("sum(up{job=%q})", job), targets)
	}
	require.Regexp(t, `(?m)^no\b`, s.run("kubectl auth can-i get secret/deucalion --as=system:serviceaccount:"+s.namespace+":deucalion-scraper || true"))
	here := fmt.Sprintf("namespace=%q", s.namespace)
	s.awaitValue(`group(container_memory_working_set_bytes{pod="exporter",container="exporter",node!="",kubernetes_io_hostname!="",`+here+`})`, 1)
	s.awaitValue(`from_pod{job="kubernetes-pods",pod="exporter",node!="",app_kubernetes_io_name="prometheus",`+here+`}`, 1)
	s.awaitValue(`from_service{job="kubernetes-service-endpoints",service="exporter",node!="",`+here+`}`, 1)
	s.awaitValue("sum(prometheus_sd_kubernetes_failures_total)", 0)
	const alert = `group(ALERTS{alertname="DeucalionKubernetesDiscoveryFailing"})`
	s.awaitValue("absent("+alert+")", 1)

	s.write("forbidden.yaml", "extraScrapeConfigs: [{job_name: forbidden, kubernetes_sd_configs: [{role: ingress}]}]")
	s.upgrade("--reuse-values --values forbidden.yaml --set kubernetesMonitoring.jobLabels=kube-prometheus")
	s.awaitValue(alert, 1)
	s.awaitValue(`up{job="apiserver"}`, 1)
	s.awaitValue(`sum(up{job="kubelet",metrics_path="/metrics/cadvisor"})`, 3)
	s.awaitValue(`from_service{job="node-exporter",`+here+`}`, 1)
}

// TestAdditions also creates the Secret in the same upgrade, so that the check needs its own copy.
func TestAdditions(t *testing.T) {
	s := newSite(t)
	require.Contains(t, s.upgrade("--set replicaCount=5,storage.sizes=1"), `no effect: "replicaCount", "storage.sizes"`)
	shop := s.serve(func(w http.ResponseWriter, r *http.Request) {
		if _, got, _ := r.BasicAuth(); got == password {
			fmt.Fprintln(w, "shop_open 0")
		}
	})
	var forwarded atomic.Bool
	archive := s.serve(func(http.ResponseWriter, *http.Request) { forwarded.Store(true) })
	s.save("kubernetes.md", "additions.yaml",
		"shop.example.com:8080", shop, "alertmanager.example.com:9093", s.alertAddress, "archive.example.com", archive)
	s.write("secret.yaml", "extraObjects: [{apiVersion: v1, kind: Secret, metadata: {name: shop}, stringData: {password: "+password+"}}]")
	s.write("invalid.yaml", "ruleFiles: {a.yml: {groups: [{name: a, rules: [{alert: A, expr: 'up =='}]}]}}")

	s.withoutOutage(func() {
		s.requireRefusal(helmUpgrade+"--values additions.yaml", "/etc/shop/password")
		s.requireRefusal(helmUpgrade+"--set extraArgs={--storage.tsdb.retention=30d}", "unknown long flag")
		s.requireRefusal(helmUpgrade+"--set fullnameOverride=other", "cannot change after the installation")
		s.requireRefusal(helmUpgrade+"--values invalid.yaml", "could not parse expression")
		s.upgrade("--values additions.yaml --values secret.yaml")
		s.requireRefusal("helm rollback deucalion", "could not parse expression")
		s.await(func() error { return s.alerts.CheckReceived("ShopClosed", time.Time{}) })
	})
	require.Eventually(t, forwarded.Load, patience, time.Second)
	s.awaitValue(`sum(up{job="deucalion"})`, 3)
}

// The exporter has the labels of a pod of the Prometheus Operator, and takes one of three machines.
func TestReleaseNamedPrometheus(t *testing.T) {
	s := newSite(t)
	s.name = "prometheus"
	s.startExporter()
	s.upgrade("")
	for _, service := range []string{"prometheus", "prometheus-nodes"} {
		s.awaitOutput("kubectl get endpointslices -o jsonpath={..targetRef.name} -l kubernetes.io/service-name="+service, `^(prometheus-\d ?){3}$`)
	}
	s.awaitOutput("kubectl get pdb prometheus -o jsonpath={.status.currentHealthy},{.status.disruptionsAllowed}", "^3,1$")
}
