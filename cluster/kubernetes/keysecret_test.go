// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes_test

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"github.com/deucaliondb/deucalion/cluster/kubernetes"
)

const (
	oldKey = "the key of the existing cluster"
	never  = time.Hour
)

// keyPod describes a pod at the start of a test, when the Secret is empty.
type keyPod struct {
	hasKey  bool
	age     time.Duration
	ready   bool
	start   time.Duration // When its container starts.
	refresh time.Duration // If not 0, the node is already running, and next reads the Secret then.
}

// api is a Kubernetes API server with one Secret and one StatefulSet.
type api struct {
	pods       []keyPod
	forbidPods bool
	outage     [2]time.Duration // The API fails between these times.
	epoch      time.Time

	mu     sync.Mutex
	secret corev1.Secret
	writes int
}

func (a *api) RoundTrip(r *http.Request) (*http.Response, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	w := httptest.NewRecorder()
	now := time.Since(a.epoch)
	wantsPods := strings.HasSuffix(r.URL.Path, "/pods")
	switch {
	case now >= a.outage[0] && now < a.outage[1]:
		w.WriteHeader(http.StatusServiceUnavailable)
	case wantsPods && a.forbidPods:
		w.WriteHeader(http.StatusForbidden)
	case wantsPods:
		_ = json.NewEncoder(w).Encode(a.podList(now))
	case r.Method == http.MethodGet:
		_ = json.NewEncoder(w).Encode(a.secret)
	default:
		var patch corev1.Secret
		if json.NewDecoder(r.Body).Decode(&patch) != nil || patch.ResourceVersion != a.secret.ResourceVersion {
			w.WriteHeader(http.StatusConflict)
			break
		}
		a.writes++
		a.secret.Data = patch.Data
		a.secret.ResourceVersion = strconv.Itoa(a.writes)
	}
	return w.Result(), nil
}

func (a *api) podList(now time.Duration) (list corev1.PodList) {
	for i, spec := range a.pods {
		var p corev1.Pod
		p.Name = fmt.Sprintf("a-%d", i)
		p.OwnerReferences = []metav1.OwnerReference{{Kind: "StatefulSet", Name: "a", Controller: new(true)}}
		p.CreationTimestamp = metav1.NewTime(a.epoch.Add(-spec.age))
		if now >= spec.start {
			p.Status.ContainerStatuses = []corev1.ContainerStatus{{State: corev1.ContainerState{Running: &corev1.ContainerStateRunning{}}}}
		}
		if spec.ready {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		}
		list.Items = append(list.Items, p)
	}
	return list
}

// node returns the key of a pod's node, and the file with its copy.
func (a *api) node(t *testing.T, i int) (*kubernetes.Key, string) {
	t.Helper()
	set, err := kubernetes.New(&rest.Config{Host: "http://api.test", Transport: a}, "monitoring", fmt.Sprintf("a-%d", i))
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "cluster.key")
	if a.pods[i].hasKey {
		require.NoError(t, os.WriteFile(file, []byte(oldKey), 0o600))
	}
	return kubernetes.NewKey(set, "key", file, slog.New(slog.DiscardHandler)), file
}

// run lets each node start or refresh its key, and returns their copies.
func (a *api) run(t *testing.T) (keys []string) {
	t.Helper()
	var files []string
	var wg sync.WaitGroup
	for i, p := range a.pods {
		if p.start == never || p.refresh == never {
			continue
		}
		key, file := a.node(t, i)
		files = append(files, file)
		wg.Go(func() {
			if p.refresh == 0 {
				time.Sleep(p.start + 1500*time.Millisecond) // The process takes a moment to start.
				assert.NoError(t, key.Load(t.Context()))
				return
			}
			time.Sleep(p.refresh)
			for key.Refresh(t.Context()) != nil {
				time.Sleep(kubernetes.KeyRefreshInterval)
			}
		})
	}
	wg.Wait()
	for _, file := range files {
		key, err := os.ReadFile(file)
		require.NoError(t, err)
		keys = append(keys, string(key))
	}
	return keys
}

func TestEmptySecret(t *testing.T) {
	const s = time.Second
	var (
		empty      = keyPod{}
		kept       = keyPod{hasKey: true}
		serving    = keyPod{hasKey: true, age: time.Hour, ready: true, refresh: kubernetes.KeyRefreshInterval}
		noQuorum   = keyPod{hasKey: true, age: time.Hour, refresh: kubernetes.KeyRefreshInterval}
		prometheus = keyPod{age: time.Hour, ready: true, refresh: never}
	)
	for name, c := range map[string]struct {
		api     *api
		keepKey bool
		within  time.Duration
	}{
		"scale-up":                      {&api{pods: []keyPod{serving, empty, empty}}, true, 32 * s},
		"replaced volume":               {&api{pods: []keyPod{empty, serving, serving}}, true, 32 * s},
		"replaced volume, no quorum":    {&api{pods: []keyPod{empty, noQuorum, noQuorum}}, true, 32 * s},
		"emptied volume in oldest pod":  {&api{pods: []keyPod{{age: 2 * time.Hour}, serving, serving}}, true, 32 * s},
		"scale-up, pods not listable":   {&api{pods: []keyPod{serving, empty}, forbidPods: true}, true, 32 * s},
		"scale-up, API outage":          {&api{pods: []keyPod{serving, empty}, outage: [2]time.Duration{10 * s, 50 * s}}, true, 62 * s},
		"reinstall":                     {&api{pods: []keyPod{kept, kept, kept}}, true, 2 * s},
		"reinstall, one volume lost":    {&api{pods: []keyPod{empty, kept, kept}}, true, 3 * s},
		"reinstall, kept volume slow":   {&api{pods: []keyPod{empty, empty, {hasKey: true, start: 30 * s}}}, true, 33 * s},
		"first install":                 {&api{pods: []keyPod{empty, empty, empty}}, false, 8 * s},
		"first install, one pod":        {&api{pods: []keyPod{empty}}, false, 8 * s},
		"first install, pod pending":    {&api{pods: []keyPod{{start: never}, empty, empty}}, false, 48 * s},
		"first install, pods not known": {&api{pods: []keyPod{empty, empty, empty}, forbidPods: true}, false, 48 * s},
		"all volumes lost":              {&api{pods: []keyPod{{start: 3 * s}, {age: time.Minute}, {age: s}}}, false, 11 * s},
		"replacing Prometheus":          {&api{pods: []keyPod{prometheus, prometheus, empty}}, false, 48 * s},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.api.epoch = time.Now()
				keys := c.api.run(t)
				stored := string(c.api.secret.Data["cluster.key"])
				require.Equal(t, c.keepKey, stored == oldKey)
				require.NotEmpty(t, stored)
				for _, key := range keys {
					require.Equal(t, stored, key)
				}
				require.Equal(t, 1, c.api.writes)
				require.LessOrEqual(t, time.Since(c.api.epoch), c.within)
			})
		})
	}
}

func TestRunningNodeNeverGeneratesKey(t *testing.T) {
	a := &api{pods: []keyPod{{}}, epoch: time.Now()}
	key, _ := a.node(t, 0)
	require.ErrorContains(t, key.Refresh(t.Context()), "neither the Secret nor the data directory has a cluster key")
	require.Zero(t, a.writes)
}

func TestSecretReplacesCopy(t *testing.T) {
	a := &api{pods: []keyPod{{hasKey: true}}, epoch: time.Now()}
	a.secret.Data = map[string][]byte{"cluster.key": []byte("rotated")}
	key, file := a.node(t, 0)
	require.NoError(t, key.Refresh(t.Context()))
	got, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, "rotated", string(got))
}

func TestStartWithoutAPI(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := &api{pods: []keyPod{{hasKey: true}, {}}, outage: [2]time.Duration{0, never}, epoch: time.Now()}
		withCopy, _ := a.node(t, 0)
		require.NoError(t, withCopy.Load(t.Context()))
		withoutCopy, file := a.node(t, 1)
		require.ErrorContains(t, withoutCopy.Load(t.Context()), "read the Secret key")
		require.NoFileExists(t, file)
	})
}
