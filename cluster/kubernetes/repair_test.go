// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// podInState returns a pod of the StatefulSet "a". Only "self", "new" and "updated" have the new
// revision.
func podInState(i int, state string, now time.Time) (p corev1.Pod) {
	p.Name = fmt.Sprint("a-", i)
	state, ephemeral := strings.CutSuffix(state, "/emptyDir")
	if !ephemeral {
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data-" + p.Name}
		p.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}}}
	}
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, LastTransitionTime: metav1.NewTime(now)}}
	p.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
	switch state {
	case "self", "new":
		p.Labels = map[string]string{appsv1.StatefulSetRevisionLabel: "new"}
	case "updated":
		p.Labels = map[string]string{appsv1.StatefulSetRevisionLabel: "new"}
		fallthrough
	case "ready":
		p.Status.Conditions[0].Status = corev1.ConditionTrue
	case "stuck":
		p.Status.Conditions[0].LastTransitionTime.Time = now.Add(-time.Hour)
	case "crashed":
		p.Status.ContainerStatuses[0].State.Running = nil
	case "pending":
		p.Status = corev1.PodStatus{Phase: corev1.PodPending}
	}
	return p
}

func TestAwaitsOwnUpdate(t *testing.T) {
	for _, tc := range []struct {
		states, self string
		want         bool
	}{
		{"stuck updated updated", "a-0", true},
		{"stuck stuck updated updated updated", "a-0", true},
		{"stuck new updated", "a-0", false},
		{"stuck ready ready", "a-0", false},
		{"ready ready new", "a-2", false},
	} {
		var pods []corev1.Pod
		for i, state := range strings.Fields(tc.states) {
			pods = append(pods, podInState(i, state, time.Now()))
		}
		assert.Equal(t, tc.want, awaitsOwnUpdate("a", tc.self, pods), tc.states)
	}
}

func TestRepairAwaited(t *testing.T) {
	for states, want := range map[string]bool{
		"crashed crashed self":                   true,
		"pending new self":                       true,
		"pending self new":                       true,
		"stuck stuck self":                       true,
		"ready crashed self":                     true,
		"pending/emptyDir pending/emptyDir self": true,
		"crashed/emptyDir crashed/emptyDir self": false,
		"electing electing self":                 false,
		"crashed ready self":                     false,
		"ready ready ready crashed self":         false,
		"new new self":                           false,
		"self crashed crashed":                   false,
	} {
		var pods []corev1.Pod
		self, now := "", time.Now()
		for i, state := range strings.Fields(states) {
			pods = append(pods, podInState(i, state, now))
			if state == "self" {
				self = pods[i].Name
			}
		}
		assert.Equal(t, want, repairAwaited("a", self, pods, now), states)
	}
}
