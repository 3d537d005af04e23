// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// createSecrets creates the Secrets for TLS and passwords, and makes the site's clients use them.
func (s *site) createSecrets() {
	s.t.Helper()
	hash := strings.TrimPrefix(s.run("htpasswd -nbBC 4 user "+password), "user:")
	s.save("kubernetes.md", "web.yml", "$2y$10$...", hash)
	s.run(`openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=deucalion -keyout tls.key -out tls.crt \
			-addext 'subjectAltName=DNS:deucalion,DNS:*.deucalion-nodes.monitoring.svc'
		for name in deucalion-tls deucalion-nodes-tls; do
			kubectl create secret generic $name --from-file=tls.crt,tls.key,ca.crt=tls.crt
		done
		kubectl create secret generic deucalion-web --from-file=web.yml
		kubectl create secret generic deucalion-scrape --from-literal=username=monitor --from-literal=password=` + password + `
		kubectl create secret generic admin --from-literal=username=admin --from-literal=password=` + password)
	s.tls = &tls.Config{ServerName: "deucalion", RootCAs: x509.NewCertPool()}
	require.True(s.t, s.tls.RootCAs.AppendCertsFromPEM([]byte(s.run("cat tls.crt"))))
}

// requireRoles checks that the nodes scrape each other, and that a reader cannot write.
func (s *site) requireRoles() {
	s.t.Helper()
	s.awaitValue(`sum(up{job="deucalion"})`, 3)
	c := s.client()
	c.URL = strings.Replace(c.URL, "admin:", "grafana:", 1)
	require.NoError(s.t, c.Expect(s.t.Context(), "vector(1)", 1))
	require.ErrorContains(s.t, c.Write(s.t.Context(), sample("forbidden")), "403")
}

// The release has TLS on both ports, roles, a path prefix, its own name and an existing account.
// No mesh runs here, so the value serviceMesh shows only that Kubernetes accepts its objects.
func TestBackupAndRestoreWithTLS(t *testing.T) {
	s := newSite(t)
	s.createSecrets()
	s.createClaim("backups")
	s.run("kubectl create serviceaccount existing")
	s.save("kubernetes.md", "secure.yaml")
	s.run(`sed 's|^extraArgs: \[|&--web.enable-admin-api, --web.route-prefix=/metrics, |' \
		"$ROOT/deploy/kubernetes-examples/cluster-tls.yaml" >cluster-tls.yaml`)
	for _, name := range []string{"ingress.yaml", "backup.yaml", "restore.yaml"} {
		s.save("kubernetes.md", name)
	}
	s.prefix = "/metrics"
	deploy := func(file string) {
		s.run(`helm upgrade --install other "$CHART" --values base.yaml,ingress.yaml,secure.yaml,` + file + `,cluster-tls.yaml \
			--set fullnameOverride=deucalion,serviceAccount.create=false,serviceAccount.name=existing,service.port=443 \
			--set backup.credentialsSecret=admin,restore.credentialsSecret=admin,backup.tempVolumeSize=2Gi,serviceMesh=istio`)
		s.awaitRollout()
	}
	deploy("restore.yaml")
	deploy("backup.yaml") // This upgrade runs the check with all Secrets.
	s.requireRoles()
	s.store("before")
	s.run(s.block("kubernetes.md", "Back up now."))

	s.run("helm uninstall other && kubectl delete pvc data-deucalion-{0,1,2}")
	deploy("restore.yaml")
	s.awaitValue("absent_over_time(before[1h])", 1)
	s.run(s.block("kubernetes.md", "Restore the newest backup."))
	s.awaitCluster(3)
}
