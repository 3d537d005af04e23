// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes_test

import (
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/deucaliondb/deucalion/cluster/kubernetes"
)

// server starts a fake API server that lists the given pods.
func server(t *testing.T, pods *[]corev1.Pod) *rest.Config {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer token" {
			w.WriteHeader(http.StatusForbidden)
			_ = json.NewEncoder(w).Encode(metav1.Status{Message: "pods is forbidden"})
			return
		}
		if r.URL.Path != "/api/v1/namespaces/monitoring/pods" || r.URL.Query().Get("labelSelector") != podName {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		_ = json.NewEncoder(w).Encode(corev1.PodList{Items: *pods})
	}))
	t.Cleanup(s.Close)
	return &rest.Config{Host: s.URL, BearerToken: "token"}
}

const podName = "statefulset.kubernetes.io/pod-name"

func pod(set, name, ip string, phase corev1.PodPhase) (p corev1.Pod) {
	yes := true
	p.Name = name
	p.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: set, Controller: &yes}}
	p.Status = corev1.PodStatus{PodIP: ip, Phase: phase}
	return p
}

func TestSet(t *testing.T) {
	pods := []corev1.Pod{
		pod("prometheus-k8s", "prometheus-k8s-0", "10.0.0.1", corev1.PodRunning),
		pod("prometheus-k8s", "prometheus-k8s-1", "10.0.0.2", corev1.PodPending),
		pod("prometheus-k8s", "prometheus-k8s-2", "", corev1.PodPending),
		pod("prometheus-k8s", "prometheus-k8s-3", "10.0.0.9", corev1.PodFailed),
		pod("prometheus-k8s-shard-1", "prometheus-k8s-shard-1-0", "10.0.0.3", corev1.PodRunning),
	}
	config := server(t, &pods)
	s, err := kubernetes.New(config, "monitoring", "prometheus-k8s-0")
	require.NoError(t, err)
	found, err := s.Addresses(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"10.0.0.1", "10.0.0.2"}, found, "pods that are not ready must be included, and other shards must not")

	nodes := []string{
		"prometheus-k8s-1", "prometheus-k8s-3", "prometheus-k8s-4", "prometheus-k8s-shard-1-7",
		"prometheus-k8s-04", "n9",
	}
	dropped, err := s.Dropped(t.Context(), nodes)
	require.NoError(t, err)
	require.Equal(t, []string{"prometheus-k8s-4"}, dropped)
	// A scale-down removes the highest ordinals, so a gap is a pod being replaced.
	pods = append(pods[:1], pods[2])
	dropped, err = s.Dropped(t.Context(), nodes)
	require.NoError(t, err)
	require.Equal(t, []string{"prometheus-k8s-3", "prometheus-k8s-4"}, dropped)
}

func TestEphemeral(t *testing.T) {
	p := pod("a", "a-0", "10.0.0.1", corev1.PodRunning)
	p.Spec.Containers = []corev1.Container{
		{VolumeMounts: []corev1.VolumeMount{{Name: "config", MountPath: "/etc"}}},
		{VolumeMounts: []corev1.VolumeMount{{Name: "db", MountPath: "/prometheus"}}},
	}
	p.Spec.Volumes = []corev1.Volume{
		{Name: "config"},
		{Name: "db", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
	}
	pods := []corev1.Pod{pod("a", "a-1", "10.0.0.2", corev1.PodRunning), p}
	s, err := kubernetes.New(server(t, &pods), "monitoring", "a-0")
	require.NoError(t, err)
	for dir, want := range map[string]bool{"/prometheus": true, "/prometheus/data": true, "/prometheus2": false, "/etc": false} {
		got, err := s.Ephemeral(t.Context(), dir)
		require.NoError(t, err)
		require.Equal(t, want, got, dir)
	}
	p.Spec.Volumes[1].VolumeSource = corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}
	pods[1] = p
	got, err := s.Ephemeral(t.Context(), "/prometheus")
	require.NoError(t, err)
	require.False(t, got)
}

// A node in island mode (degraded mode without quorum) must pass the startup probe but not the
// readiness probe, so StartAwaited returns true only once.
func TestStartup(t *testing.T) {
	yes, no := true, false
	own := pod("a", "a-0", "10.0.0.1", corev1.PodRunning)
	running := corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}
	own.Status.ContainerStatuses = []corev1.ContainerStatus{{Started: &yes, State: running}, {Started: &no, State: running}}
	pods := []corev1.Pod{own}
	s, err := kubernetes.New(server(t, &pods), "monitoring", "a-0")
	require.NoError(t, err)
	probes := s.Probes("9090", "9190")
	require.True(t, probes.StartAwaited(t.Context()))
	require.False(t, probes.StartAwaited(t.Context()), "the next probe may be a readiness probe")
	healthy := corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Path: "/p/-/healthy"}}
	pods[0].Spec.Containers = []corev1.Container{{StartupProbe: &corev1.Probe{ProbeHandler: healthy}}}
	require.False(t, s.Probes("9090", "9190").StartAwaited(t.Context()), "only the readiness probe requests /-/ready")
	pods[0].Spec.Containers = nil
	own.Status.ContainerStatuses[1].Started = &yes
	require.False(t, s.Probes("9090", "9190").StartAwaited(t.Context()))
}

// A Prometheus HA pair gets a new image and a third pod. Kubernetes updates the next pod once the
// first node is ready, but that node is waiting for its peers. A node that is merely partitioned
// from its peers must not let the update continue.
func TestRollingUpdateOfHAPair(t *testing.T) {
	listen := func(address string) string {
		l, err := net.Listen("tcp", address)
		require.NoError(t, err)
		t.Cleanup(func() { l.Close() })
		_, port, err := net.SplitHostPort(l.Addr().String())
		require.NoError(t, err)
		return port
	}
	web, node := listen("0.0.0.0:0"), listen("127.0.0.1:0")
	ready := []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	pods := []corev1.Pod{
		pod("a", "a-0", "127.0.0.2", corev1.PodRunning),
		pod("a", "a-1", "127.0.0.1", corev1.PodRunning), pod("a", "a-2", "127.0.0.3", corev1.PodRunning),
	}
	s, err := kubernetes.New(server(t, &pods), "monitoring", "a-2")
	require.NoError(t, err)
	probes := s.Probes(web, node)
	pods[1].Status.Conditions = ready
	require.False(t, probes.UpdateAwaited(t.Context()), "a-1 is a Deucalion node, and a-0 is still starting")
	pods[0].Status.Conditions = ready
	require.True(t, probes.UpdateAwaited(t.Context()), "a-0 is a running Prometheus server")
}

// The first pod to start creates the entry and all pods get the same value, because nodes with
// different keys would reject each other.
func TestSecretEntryIsCreatedOnce(t *testing.T) {
	var mu sync.Mutex
	version, data := 1, map[string][]byte{"other": []byte("x")}
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if r.URL.Path != "/api/v1/namespaces/monitoring/secrets/key" {
			w.WriteHeader(http.StatusNotFound)
			return
		}
		if r.Method == http.MethodPatch {
			var change corev1.Secret
			if json.NewDecoder(r.Body).Decode(&change) != nil || change.ResourceVersion != strconv.Itoa(version) {
				w.WriteHeader(http.StatusConflict)
				return
			}
			maps.Copy(data, change.Data)
			version++
		}
		_ = json.NewEncoder(w).Encode(corev1.Secret{ObjectMeta: metav1.ObjectMeta{ResourceVersion: strconv.Itoa(version)}, Data: data})
	}))
	defer api.Close()
	s, err := kubernetes.New(&rest.Config{Host: api.URL}, "monitoring", "a-0")
	require.NoError(t, err)
	var wg sync.WaitGroup
	got := make([]string, 8)
	for i := range got {
		wg.Go(func() {
			b, err := s.Secret("key").Entry(t.Context(), "cluster.key", []byte{byte(i)})
			assert.NoError(t, err)
			got[i] = string(b)
		})
	}
	wg.Wait()
	require.Len(t, slices.Compact(got), 1)
	require.Equal(t, got[0], string(data["cluster.key"]))
	require.Equal(t, "x", string(data["other"]))
	_, err = s.Secret("missing").Entry(t.Context(), "cluster.key", nil)
	require.EqualError(t, err, "read the Secret missing: 404 Not Found")
}

func TestErrorsNameTheCause(t *testing.T) {
	pods := []corev1.Pod{pod("a", "a-0", "10.0.0.1", corev1.PodRunning)}
	config := server(t, &pods)
	s, err := kubernetes.New(config, "monitoring", "machine")
	require.NoError(t, err)
	_, err = s.Addresses(t.Context())
	require.ErrorContains(t, err, "POD_NAME")
	config.BearerToken = ""
	s, err = kubernetes.New(config, "monitoring", "a-0")
	require.NoError(t, err)
	_, err = s.Dropped(t.Context(), []string{"a-1"})
	require.EqualError(t, err, "403 Forbidden pods is forbidden")
}
