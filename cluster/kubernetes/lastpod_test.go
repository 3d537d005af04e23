// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kubernetes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/deucaliondb/deucalion/cluster/kubernetes"
)

// States of a simulated pod.
const (
	island  = 'i'
	quorum  = 'q'
	unready = 'u' // It has a quorum, but fails its probe.
	crashed = 'c' // Its address refuses connections.
	lost    = 'l' // Its machine is down.
	pending = 'p'
)

// world simulates a StatefulSet, its API server and its kubelets.
type world struct {
	states      string // One character for each pod.
	partitioned bool   // Whether no pod can reach another.
	updated     int    // Number of pods with a new revision, counted from the highest.
	apiDown     bool

	ready   []bool
	islands []*kubernetes.LastPod
}

// RoundTrip serves the pod list.
func (w *world) RoundTrip(*http.Request) (*http.Response, error) {
	if w.apiDown {
		return nil, context.DeadlineExceeded
	}
	var list corev1.PodList
	for i, state := range w.states {
		p := pod("a", fmt.Sprint("a-", i), strconv.Itoa(i), corev1.PodRunning)
		p.Labels = map[string]string{appsv1.StatefulSetRevisionLabel: fmt.Sprint(i >= len(w.states)-w.updated)}
		if state == pending {
			p.Status = corev1.PodStatus{Phase: corev1.PodPending}
		}
		if w.ready[i] {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		}
		list.Items = append(list.Items, p)
	}
	rec := httptest.NewRecorder()
	err := json.NewEncoder(rec).Encode(list)
	return rec.Result(), err
}

func (w *world) ask(_ context.Context, ip string) (bool, error) {
	i, _ := strconv.Atoi(ip)
	switch state := w.states[i]; {
	case state == crashed:
		return false, syscall.ECONNREFUSED
	case state == lost || w.partitioned:
		return false, context.DeadlineExceeded
	default:
		return state != island, nil
	}
}

// run advances the time by d. It returns the islands that are ready at the end, and how often one
// has stopped being ready.
func (w *world) run(t *testing.T, d time.Duration) (serving []int, flaps int) {
	t.Helper()
	for i := len(w.islands); i < len(w.states); i++ {
		s, err := kubernetes.New(&rest.Config{Host: "http://api", Transport: w}, "monitoring", fmt.Sprint("a-", i))
		require.NoError(t, err)
		w.islands, w.ready = append(w.islands, s.LastPod(w.ask)), append(w.ready, false)
	}
	for second := range int(d / time.Second) {
		serving = nil
		for i, state := range w.states {
			if second%5 != 0 { // The probe period of the Prometheus Operator.
				break
			}
			ready := state == quorum || state == island && w.islands[i].Serving()
			if w.ready[i] && !ready {
				flaps++
			}
			w.ready[i] = ready
		}
		for i, state := range w.states {
			if state != island {
				continue
			}
			_, err := w.islands[i].Check(t.Context(), len(w.states)/2+1)
			require.Equal(t, w.apiDown, err != nil, err)
			if w.ready[i] {
				serving = append(serving, i)
			}
		}
		time.Sleep(time.Second)
	}
	return serving, flaps
}

func TestLastPod(t *testing.T) {
	for name, tc := range map[string]struct {
		world
		want []int
	}{
		"two pods crashed":                       {world{states: "cci"}, []int{2}},
		"two machines are down":                  {world{states: "lli"}, []int{2}},
		"two pods cannot be scheduled":           {world{states: "pip"}, []int{1}},
		"another pod has a quorum":               {world{states: "iuu"}, nil},
		"partitioned from a quorum":              {world{states: "iqq", partitioned: true}, nil},
		"partitioned from one ready pod":         {world{states: "iuq", partitioned: true}, nil},
		"two of five remain":                     {world{states: "lilil"}, []int{1, 3}},
		"two partitioned islands":                {world{states: "ici", partitioned: true}, []int{0, 2}},
		"partitioned islands and a lost machine": {world{states: "lii", partitioned: true}, []int{1}},
		"three partitioned islands":              {world{states: "iii", partitioned: true}, []int{0}},
		"an update would replace an island":      {world{states: "cii", updated: 1}, []int{1}},
		"an update would replace a crashed pod":  {world{states: "cci", updated: 1}, []int{2}},
		"an update is stuck at a crashed pod":    {world{states: "cci", updated: 2}, []int{2}},
		"the API is unreachable":                 {world{states: "cci", apiDown: true}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				serving, flaps := tc.run(t, 2*time.Minute)
				require.Equal(t, tc.want, serving)
				require.Zero(t, flaps)
			})
		})
	}
}

func TestLastPodStopsServing(t *testing.T) {
	for name, tc := range map[string]struct {
		change        func(*world)
		still, within time.Duration
	}{
		"the others form a quorum": {func(w *world) { w.states = "iqq" }, 0, time.Second},
		"the API stays down":       {func(w *world) { w.apiDown = true }, 20 * time.Second, 20 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{states: "icc", partitioned: true}
				w.run(t, 10*time.Second)
				tc.change(w)
				w.run(t, tc.still)
				require.True(t, w.islands[0].Serving())
				w.run(t, tc.within)
				require.False(t, w.islands[0].Serving())
			})
		})
	}
}
