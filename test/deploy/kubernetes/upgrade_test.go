// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/test/framework"
)

func TestRepairOfAllPods(t *testing.T) {
	s := newSite(t)
	s.run(helmUpgrade + "--set extraArgs={--storage.tsdb.retention=30d}")
	s.awaitOutput("kubectl get pods -o jsonpath={..lastState..exitCode}", "2 2 2")
	s.upgrade("")
	s.store("before")

	s.run(helmUpgrade + "--no-hooks --set nodeSelector.disk=none && kubectl delete pods --all --wait=false")
	s.awaitOutput("kubectl get pods -o jsonpath={..phase}", "Pending Pending Pending")
	s.run("helm rollback deucalion")
	s.awaitRollout()
	s.awaitCluster(3)
}

func TestFivePodsAndBack(t *testing.T) {
	s := newSite(t)
	s.upgrade("--set affinity.podAntiAffinity=false")
	s.withoutOutage(func() {
		s.upgrade("--set affinity.podAntiAffinity=null,replicas=5,retention=30d")
		s.awaitCluster(5)
		s.run("helm rollback deucalion")
		s.awaitRollout()
		s.awaitCluster(3)
	})
}

func TestRollbackToOnePod(t *testing.T) {
	s := newSite(t)
	s.upgrade("--set replicas=1")
	s.store("before")
	s.upgrade("--set replicas=3,retention=30d")
	s.awaitCluster(3)
	s.run("helm rollback deucalion")
	s.awaitRollout()
	s.awaitCluster(1)
}

func TestUnsafeScaleDownIsRefused(t *testing.T) {
	s := newSite(t)
	s.upgrade("--set replicas=1")
	s.store("before")
	s.upgrade("--set serviceAccount.name=other")
	s.awaitCluster(3)
	s.requireRefusal(helmUpgrade+"--set replicas=1", "need their service account")
	s.requireRefusal("helm rollback deucalion 1", "need their service account")
	s.run("helm rollback deucalion 2") // Helm has left the refused rollback pending.
	s.upgrade("--set replicas=0")
	s.requireRefusal("helm rollback deucalion 1", "first start it with replicas=3")
	s.run("helm rollback deucalion 2")
	s.awaitCluster(3)
}

// Pod 1 is down, so pod 2 cannot leave before it has been removed.
func TestApplyOfOnePod(t *testing.T) {
	s := newSite(t)
	const render = `helm template deucalion "$CHART" --values base.yaml `
	s.run(render + "| kubectl apply -f -")
	s.awaitRollout()
	s.store("before")
	s.breakPod(1)
	s.run(render + "--set replicas=1 | kubectl apply -f -")
	s.awaitRollout()
	s.awaitCluster(1)
}

// breakPod stops the node in a pod until the pod is deleted.
func (s *site) breakPod(i int) {
	s.t.Helper()
	pod := fmt.Sprintf("pod/%s-%d", s.name, i)
	s.run("kubectl set image " + pod + " deucalion=test/busybox:1")
	s.awaitOutput("kubectl get "+pod+" -o jsonpath={..restartCount},{..ready}", "^[1-9].*false")
}

// releasedTag is the tag of the image with the last release.
const releasedTag = "released"

// installReleasedChart installs the chart and the binary of the last release. It returns the command
// that upgrades both.
func (s *site) installReleasedChart(flags ...string) (upgrade string) {
	s.t.Helper()
	s.write("prometheus.yml", fmt.Sprintf("rule_files: [rules.yml]\nalerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}", s.alertAddress))
	s.run(`git -C "$ROOT" archive ` + framework.LastRelease + ` deploy/helm | tar -x
		grep -v alertmanagers base.yaml >old.yaml
		helm install deucalion deploy/helm --values old.yaml --set image.tag=` + releasedTag + ` --set-file config=prometheus.yml ` + strings.Join(flags, " "))
	s.awaitRollout()
	return `helm upgrade deucalion "$CHART" --reuse-values --set image.tag=`
}

func TestUpgradeFromReleasedChart(t *testing.T) {
	s := newSite(t)
	upgrade := s.installReleasedChart()
	s.withoutOutage(func() {
		require.NotContains(t, s.run(upgrade), "WARNING")
		s.awaitRollout()
		s.awaitCluster(3)
	})
}

const readKey = `kubectl get secret deucalion -o jsonpath='{.data.cluster\.key}' | base64 -d`

// The key is no part of a release, so neither an upgrade nor a rollback may change it. This test
// turns off server-side apply, as in Helm 3.
func TestRollbackKeepsRotatedKey(t *testing.T) {
	s := newSite(t)
	upgrade := s.installReleasedChart("--server-side=false")
	first := s.run(readKey)
	s.withoutOutage(func() {
		s.run(upgrade)
		s.awaitRollout()
	})
	require.Equal(t, first, s.run(readKey))
	require.NotContains(t, s.run("helm get manifest deucalion"), "cluster.key:")

	both := first + "\n" + strings.TrimSpace(transport.NewKey())
	s.write("cluster.key", both)
	s.run(s.block("kubernetes.md", "Store the keys."))
	s.run(upgrade)
	s.run("helm rollback deucalion 2")
	require.Equal(t, both, s.run(readKey))
	s.awaitCluster(3)
}
