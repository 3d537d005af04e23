// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// The scheduler prefers the survivor's machine for every pod, which is the worst case.
func TestForcedRecovery(t *testing.T) {
	s := newSite(t)
	s.upgrade("")
	s.store("before")
	machine := s.run("kubectl get pod deucalion-2 -o jsonpath={.spec.nodeName}")
	s.write("prefer.yaml", "affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: "+
		"{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: ["+machine+"]}]}}]}}")
	s.upgrade("--set replicas=0")
	s.requireRefusal(helmUpgrade+"--set replicas=1", "is no quorum")

	s.save("recovery.md", "recover.yaml")
	s.upgrade("--values recover.yaml")
	require.Contains(t, s.run(s.block("recovery.md", "Recover the survivor.")), "is now a single-node cluster")
	s.run(s.block("recovery.md", "Delete the other claims."))
	s.upgrade("--values recover.yaml --values prefer.yaml --set replicas=1")
	require.Equal(t, "deucalion-2", s.run("kubectl get pods -l app.kubernetes.io/name=deucalion -o jsonpath={.items[*].metadata.name}"))
	const survivor = "kubectl get pod deucalion-2 -o jsonpath={.metadata.uid}"
	before := s.run(survivor)
	s.upgrade("--values prefer.yaml")
	require.Equal(t, before, s.run(survivor))
	s.awaitCluster(3)
}

// Local volumes have no driver that expands them, so this checks the claims' requests.
func TestLargerVolumes(t *testing.T) {
	s := newSite(t)
	s.upgrade("")
	const pods = "kubectl get pods -l app.kubernetes.io/name=deucalion -o jsonpath={..metadata.uid}"
	before := s.run(pods)
	s.withoutFailedRequest(func() {
		s.upgrade("--set storage.size=51200Mi")
		s.requireRefusal(helmUpgrade+"--set storage.size=100Gi,config=#", "--cascade=orphan")
		s.run(s.block("kubernetes.md", "Expand the volumes."))
		s.awaitRollout()
		require.Equal(t, before, s.run(pods))
		s.requireRefusal("helm rollback deucalion", "another storage.size")
		s.run("kubectl delete pvc/data-deucalion-0 pod/deucalion-0 --wait=false")
		s.awaitOutput("kubectl get pv -o jsonpath='{.items[?(.status.phase==\"Released\")]..namespace}'", s.namespace)
		s.awaitCluster(3)
	})
	require.Equal(t, "100Gi 100Gi 100Gi", s.run("kubectl get pvc -o jsonpath={..requests.storage}"))
}

// createClaim creates a claim with a volume, and returns the volume's directory.
func (s *site) createClaim(name string) string {
	dir := filepath.Join(os.Getenv("DEUCALION_KUBERNETES"), s.namespace)
	s.write("claim.yaml", fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: %[1]s},
  spec: {storageClassName: %[1]s, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: %[2]s}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %[3]s},
  spec: {storageClassName: %[1]s, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
`, s.namespace, dir, name))
	s.run("install -d -o 65534 " + dir + " && kubectl apply -f claim.yaml")
	return dir
}

// The old volume has samples in blocks and in the write-ahead log.
func TestImportOfPrometheusVolume(t *testing.T) {
	s := newSite(t)
	db, err := tsdb.Open(s.createClaim("prometheus-server"), nil, nil, tsdb.DefaultOptions(), nil)
	require.NoError(t, err)
	const minutes = 600
	app := db.Appender(t.Context())
	for age := minutes * time.Minute; age > 0; age -= time.Minute {
		_, err := app.Append(0, labels.FromStrings("__name__", "old"), time.Now().Add(-age).UnixMilli(), 1)
		require.NoError(t, err)
	}
	require.NoError(t, errors.Join(app.Commit(), db.Compact(t.Context()), db.Close()))

	s.upgrade("--set extraArgs={--web.enable-admin-api}")
	s.run(`cp "$ROOT/deploy/kubernetes-examples/import.yaml" .`)
	s.run("kubectl apply -f import.yaml && kubectl wait job/import --for=condition=Complete --timeout=1h")
	s.awaitValue("count_over_time(old[1d])", minutes)
}
