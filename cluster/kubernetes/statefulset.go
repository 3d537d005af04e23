// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package kubernetes discovers the nodes of a cluster through the Kubernetes API, and keeps their
// cluster key in a Secret (keysecret.go). The nodes are the pods of one StatefulSet, whether ready
// or not, so no Service is needed.
//
// A rolling update waits for each pod to be ready, so a pod without a quorum reports itself as ready
// while the update repairs the others (repair.go). The operator must still delete broken pods in
// these cases:
//
//   - A lower pod is broken, and the others work. The update deletes the highest pod first, which
//     delays its shutdown to keep the quorum.
//   - Kubernetes is 1.35.0 to 1.35.3, or has the feature gate MaxUnavailableStatefulSet on. It counts
//     broken pods as already unavailable, and replaces none
//     (https://github.com/kubernetes/kubernetes/issues/137409).
//   - The new pods cannot talk to the ready old ones, which looks like a broken update.
//   - The broken pods have their data in an emptyDir, which a replacement would delete.
package kubernetes

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
)

const (
	namespaceFile = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"
	// maxResponseSize limits responses from the API server. A pod takes a few kilobytes.
	maxResponseSize = 64 << 20
	callTimeout     = 10 * time.Second
)

// Set is the StatefulSet that runs this node.
type Set struct {
	client    *http.Client
	host      string // URL of the API server.
	namespace string
	pod       string // Name of this node's pod.
}

// Own returns the StatefulSet of the pod that this process runs in.
func Own() (*Set, error) {
	config, err := rest.InClusterConfig()
	if err != nil {
		return nil, err
	}
	namespace, err := os.ReadFile(namespaceFile)
	if err != nil {
		return nil, err
	}
	pod := os.Getenv("POD_NAME")
	if pod == "" {
		host, err := os.Hostname() // Equals the pod name unless the pod uses hostNetwork.
		if err != nil {
			return nil, err
		}
		pod, _, _ = strings.Cut(host, ".")
	}
	return New(config, strings.TrimSpace(string(namespace)), pod)
}

// New returns the StatefulSet of the given pod.
func New(config *rest.Config, namespace, pod string) (*Set, error) {
	client, err := rest.HTTPClientFor(config)
	if err != nil {
		return nil, err
	}
	return &Set{client, config.Host, namespace, pod}, nil
}

// Pod returns the name of this node's pod. It is unique within the StatefulSet and stays the same
// when the pod is replaced.
func (s *Set) Pod() string { return s.pod }

// Addresses returns the IP addresses of all pods, including this one.
func (s *Set) Addresses(ctx context.Context) (ips []string, err error) {
	_, pods, err := s.pods(ctx)
	for _, p := range pods {
		if hasAddress(&p) {
			ips = append(ips, p.Status.PodIP)
		}
	}
	return ips, err
}

// hasAddress reports whether the pod has an IP address. Terminated pods have released theirs.
func hasAddress(p *corev1.Pod) bool {
	return p.Status.PodIP != "" && p.Status.Phase != corev1.PodFailed && p.Status.Phase != corev1.PodSucceeded
}

// Replicas returns the number of pods that the StatefulSet should have. Callers must also work
// without it, because the Prometheus Operator's service account may not read StatefulSets.
func (s *Set) Replicas(ctx context.Context) (int, error) {
	name := s.pod[:max(strings.LastIndex(s.pod, "-"), 0)]
	var set appsv1.StatefulSet
	if _, err := s.call(ctx, http.MethodGet, "statefulsets/"+name, nil, &set); err != nil {
		return 0, err
	}
	if set.Spec.Replicas == nil || set.Spec.Ordinals != nil && set.Spec.Ordinals.Start != 0 {
		return 0, fmt.Errorf("the StatefulSet %s does not number its pods from 0", name)
	}
	return int(*set.Spec.Replicas), nil
}

// Dropped returns the nodes whose pods were removed by a scale-down. A scale-down removes the
// highest ordinals, so any other missing pod is only being replaced.
func (s *Set) Dropped(ctx context.Context, nodes []string) (dropped []string, err error) {
	set, pods, err := s.pods(ctx)
	if err != nil {
		return nil, err
	}
	last := 0
	for _, p := range pods {
		if n, ok := ordinal(set, p.Name); ok {
			last = max(last, n)
		}
	}
	// A surplus pod may be waiting for the removal of a lower one that has already stopped.
	if replicas, err := s.Replicas(ctx); err == nil && replicas > 0 {
		last = replicas - 1
	}
	for _, id := range nodes {
		if n, ok := ordinal(set, id); ok && n > last {
			dropped = append(dropped, id)
		}
	}
	return dropped, nil
}

// Ephemeral reports whether dir is on an emptyDir volume, which is deleted with the pod.
func (s *Set) Ephemeral(ctx context.Context, dir string) (bool, error) {
	_, pods, err := s.pods(ctx)
	if err != nil {
		return false, err
	}
	mounted, volume := "", ""
	for _, p := range pods {
		if p.Name != s.pod {
			continue
		}
		for _, c := range p.Spec.Containers {
			for _, m := range c.VolumeMounts {
				if rel, err := filepath.Rel(m.MountPath, dir); err == nil && filepath.IsLocal(rel) && len(m.MountPath) > len(mounted) {
					mounted, volume = m.MountPath, m.Name
				}
			}
		}
		for _, v := range p.Spec.Volumes {
			if v.Name == volume {
				return v.EmptyDir != nil, nil
			}
		}
	}
	return false, nil
}

// ordinal returns the ordinal of a pod in its StatefulSet.
func ordinal(set, pod string) (n int, ok bool) {
	text, ok := strings.CutPrefix(pod, set+"-")
	n, err := strconv.Atoi(text)
	return n, ok && err == nil && strconv.Itoa(n) == text
}

// owner returns the name of the pod's StatefulSet. It uses the name rather than the UID, because a
// recreated StatefulSet with the same name adopts the pods.
func owner(pod *corev1.Pod) string {
	if o := metav1.GetControllerOf(pod); o != nil && o.Kind == "StatefulSet" {
		return o.Name
	}
	return ""
}

// call sends a request for a resource in the namespace. A non-nil patch is sent as a JSON merge
// patch. The typed clients of client-go would link every API group, which adds over 20 MB to a build
// without service discovery.
func (s *Set) call(ctx context.Context, method, resource string, patch []byte, out any) (status int, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	group := "/api/v1"
	if strings.HasPrefix(resource, "statefulsets/") {
		group = "/apis/apps/v1"
	}
	r, err := http.NewRequestWithContext(ctx, method, s.host+group+"/namespaces/"+s.namespace+"/"+resource, bytes.NewReader(patch))
	if err != nil {
		return 0, err
	}
	r.Header.Set("Accept", "application/json")
	if patch != nil {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	resp, err := s.client.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseSize))
	if err != nil {
		return 0, err
	}
	if resp.StatusCode != http.StatusOK {
		var apiStatus metav1.Status
		_ = json.Unmarshal(body, &apiStatus) // A proxy may respond with something other than a Status.
		return resp.StatusCode, errors.New(strings.TrimSpace(resp.Status + " " + apiStatus.Message))
	}
	if out == nil {
		return resp.StatusCode, nil
	}
	return resp.StatusCode, json.Unmarshal(body, out)
}

// Pods returns the pods of the StatefulSet, sorted by ordinal. The read is consistent, so it shows
// every deletion that was requested before the call.
func (s *Set) Pods(ctx context.Context) ([]corev1.Pod, error) {
	set, pods, err := s.list(ctx, "")
	slices.SortFunc(pods, func(a, b corev1.Pod) int {
		i, _ := ordinal(set, a.Name)
		j, _ := ordinal(set, b.Name)
		return i - j
	})
	return pods, err
}

// pods returns the name of the StatefulSet and its pods, from the API server's cache.
func (s *Set) pods(ctx context.Context) (set string, pods []corev1.Pod, err error) {
	return s.list(ctx, "0")
}

func (s *Set) list(ctx context.Context, resourceVersion string) (set string, pods []corev1.Pod, err error) {
	var all corev1.PodList
	query := url.Values{"labelSelector": {"statefulset.kubernetes.io/pod-name"}, "resourceVersion": {resourceVersion}}
	if _, err := s.call(ctx, http.MethodGet, "pods?"+query.Encode(), nil, &all); err != nil {
		return "", nil, err
	}
	for _, p := range all.Items {
		if p.Name == s.pod {
			set = owner(&p)
		}
	}
	if set == "" {
		return "", nil, fmt.Errorf("no StatefulSet has a pod named %s; if the pod uses hostNetwork, set the environment variable POD_NAME to the pod's name",
			s.pod)
	}
	return set, slices.DeleteFunc(all.Items, func(p corev1.Pod) bool { return owner(&p) != set }), nil
}
