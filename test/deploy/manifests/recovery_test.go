// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package manifests_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
)

func TestRecovery(t *testing.T) {
	all, usual := renderPod(t, "recoverPod: null") // This must not mean pod 0.
	require.NotContains(t, all, "CronJob metrics-recover")
	require.NotContains(t, all["StatefulSet metrics"]["spec"], "ordinals")

	for survivor, ordinal := range map[string]int{"0": 0, "2": 2} {
		all, pod := renderPod(t, "{replicas: 1, recoverPod: "+survivor+"}")
		require.Equal(t, usual, pod, "the end of the recovery must not restart the survivor")
		require.EqualValues(t, ordinal, field(all["StatefulSet metrics"], "spec ordinals start"))
		job := all["CronJob metrics-recover"]
		require.Equal(t, true, field(job, "spec suspend"))
		volume := field(job, "spec jobTemplate spec template spec volumes").([]any)[0].(map[string]any)
		require.Equal(t, "data-metrics-"+survivor, field(volume, "persistentVolumeClaim claimName"))
	}

	_, err := renderFiles(t, "metrics", map[string]any{"recoverPod": 2})
	require.ErrorContains(t, err, "recoverPod needs replicas=0")
}

// The kubelet repeats the startup probe only if the container exits.
func TestRestartExits(t *testing.T) {
	_, pod := renderPod(t, "")
	exit := corev1.EnvVar{Name: "DEUCALION_RESTART", Value: "exit"}
	require.Contains(t, pod.Spec.Containers[0].Env, exit)
	_, pod = renderPod(t, "env: [{name: DEUCALION_RESTART, value: exec}]")
	require.NotContains(t, pod.Spec.Containers[0].Env, exit, "server-side apply rejects a repeated name")
}
