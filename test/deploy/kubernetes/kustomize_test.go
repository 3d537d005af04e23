// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// kustomize applies the guide's overlay to a directory of deploy/.
func (s *site) kustomize(base string) {
	s.t.Helper()
	s.save("kubernetes.md", "kustomization.yaml", "path/to/deploy/kubernetes", base, "monitoring", s.namespace, "images:", `patches:
- target: {kind: StatefulSet}
  patch: '[{"op": "replace", "path": "/spec/template/spec/containers/0/resources/requests", "value": {"memory": "100Mi"}}]'
- target: {kind: StatefulSet}
  patch: '[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--web.enable-remote-write-receiver"}]'
images:`)
	s.run(`cp -r "$ROOT"/deploy/kubernetes* . && kubectl apply --kustomize .`)
	s.awaitRollout()
}

func TestKustomizeWithTLS(t *testing.T) {
	s := newSite(t)
	s.createSecrets()
	s.kustomize("kubernetes-secure")
	s.requireRoles()
}

func TestUpdateWithPodDown(t *testing.T) {
	s := newSite(t)
	s.kustomize("kubernetes")
	s.breakPod(0)
	s.awaitOutput("kubectl get pod deucalion-0 -o jsonpath={..restartCount}", "^[2-9]") // The proxy has dropped it by then.
	s.withoutFailedRequest(func() {
		s.run("kubectl rollout restart statefulset/deucalion")
		s.awaitOutput("kubectl logs deucalion-2", "Delaying shutdown.*kubectl delete pod")
		s.run("kubectl delete pod deucalion-0 --wait=false")
		s.awaitRollout()
	})
	s.awaitCluster(3)
}

// A pod that is cut off serves clients only after the others have stopped.
func TestLastPodStaysInService(t *testing.T) {
	s := newSite(t)
	s.kustomize("kubernetes")
	s.store("before")
	s.run(`set -- $(kubectl get pods -o jsonpath={..podIP}); iptables -A FORWARD -d "$1" -s "$2,$3" -j DROP`)
	s.awaitOutput("kubectl logs deucalion-0", "Failing the readiness probe in island mode.*may have a quorum")
	require.Equal(t, "false true true", s.run("kubectl get pods -o jsonpath={..ready}"))

	s.breakPod(1)
	s.breakPod(2)
	s.awaitOutput("kubectl get pods -o jsonpath={..ready}", "true false false")
	s.awaitValue("max_over_time(before[1h])", 1)
	require.ErrorContains(t, s.client().At(client.Bounded).Expect(t.Context(), "vector(1)", 1), "503")
}
