// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes

import (
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
)

// unreadyPatience is how long a running pod may be unready before it counts as broken. It outlasts
// an election, and the time until an island serves the clients.
const unreadyPatience = time.Minute

// repairAwaited reports whether the pod named self, which has no quorum, should let a rolling update
// continue. The update itself may be what is broken, so it must never replace a pod that works.
func repairAwaited(set, self string, pods []corev1.Pod, now time.Time) bool {
	at := slices.IndexFunc(pods, func(p corev1.Pod) bool { return p.Name == self })
	revision := pods[at].Labels[appsv1.StatefulSetRevisionLabel]
	own, _ := ordinal(set, self)

	var next *corev1.Pod // An update goes from the highest pod to the lowest.
	nextOrdinal, readyOutdated := -1, 0
	for i, p := range pods {
		if p.Labels[appsv1.StatefulSetRevisionLabel] == revision {
			continue
		}
		if ready(&p) {
			readyOutdated++
		}
		n, _ := ordinal(set, p.Name)
		if n < own && n > nextOrdinal {
			next, nextOrdinal = &pods[i], n
		}
	}
	othersMayHaveQuorum := readyOutdated > len(pods)/2
	return next != nil && !othersMayHaveQuorum && broken(next, now)
}

// awaitsOwnUpdate implements Probes.AwaitsOwnUpdate. An update begins with the highest pod, so a pod
// that it has broken has the same revision as that one.
func awaitsOwnUpdate(set, self string, pods []corev1.Pod) bool {
	highest := slices.MaxFunc(pods, func(a, b corev1.Pod) int {
		i, _ := ordinal(set, a.Name)
		j, _ := ordinal(set, b.Name)
		return i - j
	})
	newest := highest.Labels[appsv1.StatefulSetRevisionLabel]
	return !slices.ContainsFunc(pods, func(p corev1.Pod) bool {
		isUpdated := p.Labels[appsv1.StatefulSetRevisionLabel] == newest
		return isUpdated && (p.Name == self || !ready(&p))
	})
}

// broken reports whether a pod does no work, so that replacing it loses nothing more.
func broken(p *corev1.Pod, now time.Time) bool {
	if ready(p) {
		return false
	}
	unreadySince := p.CreationTimestamp.Time
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			unreadySince = c.LastTransitionTime.Time
		}
	}
	longUnready := now.Sub(unreadySince) >= unreadyPatience
	containers := p.Status.ContainerStatuses
	stopped := len(containers) == 0 || slices.ContainsFunc(containers, func(c corev1.ContainerStatus) bool { return c.State.Running == nil })
	if hasOwnClaim(p) {
		return stopped || longUnready
	}
	// The pod's data is deleted with it, and may be the last copy, so only a user may decide that. A
	// pod that is still pending has no data.
	return p.Status.Phase == corev1.PodPending
}

// hasOwnClaim reports whether the pod has a volume from the StatefulSet's claim templates.
func hasOwnClaim(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && strings.HasSuffix(v.PersistentVolumeClaim.ClaimName, "-"+p.Name)
	})
}
