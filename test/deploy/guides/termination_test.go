// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"context"
	"net/url"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// checkUpdateWithPodDown deletes the last pod while the first is down, as a rolling update does.
// The deleted pod must keep the quorum until the first is back. Both are replaced in pods.
func checkUpdateWithPodDown(t *testing.T, k *kubernetes, pods []container, volumes []string) {
	t.Helper()
	awaitQuorum := func(i int) {
		c := client.New("http://" + k.net.Hosts[i].Addr + ":9090")
		defer c.Close()
		harness.Await(t, time.Minute, "a linearizable query", func(ctx context.Context) error {
			return c.Data(ctx, "/api/v1/query", url.Values{"query": {"up"}, "consistency": {"linearizable"}}, new(any))
		})
	}
	for i := range pods {
		awaitQuorum(i)
	}
	pods[0].kill(t)
	name := k.registerPod(2, true)
	k.mu.Lock()
	deleted := k.pods[name]
	grace := time.Duration(*k.set.Spec.Template.Spec.TerminationGracePeriodSeconds) * time.Second
	deleted.DeletionTimestamp = &metav1.Time{Time: time.Now().Add(grace)}
	k.pods[name] = deleted
	k.mu.Unlock()
	pid := pods[2].pid()
	require.NotZero(t, pid)
	require.NoError(t, syscall.Kill(pid, syscall.SIGTERM))
	exited := func() bool { return pods[2].pid() == 0 }
	require.Never(t, exited, 3*time.Second, 100*time.Millisecond, "the quorum needs the deleted pod")
	awaitQuorum(2)

	_, pods[0] = k.start(0, volumes[0])
	require.Eventually(t, exited, 2*time.Minute, 100*time.Millisecond, "the deleted pod must stop once the first is back")
	awaitQuorum(1)
	_, pods[2] = k.start(2, volumes[2])
	awaitQuorum(2)
}
