// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
)

// checkLastPod cuts the first pod of a running cluster off from the others, and then kills those.
// The first pod must serve clients only after that.
func checkLastPod(t *testing.T, k *kubernetes, pods []container) {
	t.Helper()
	get := func(path string, status int, text string) func(context.Context) error {
		return func(ctx context.Context) error {
			r, err := client.New("http://"+k.net.Hosts[0].Addr+":9090").Do(ctx, http.MethodGet, path, http.Header{"User-Agent": {"kube-probe/1.34"}}, nil)
			if err == nil && (r.Status != status || !strings.Contains(string(r.Body), text)) {
				err = fmt.Errorf("%s: %d %s", path, r.Status, r.Body)
			}
			return err
		}
	}
	const query = "/api/v1/query?query=up"
	harness.Await(t, time.Minute, "the first pod to be ready", get("/-/ready", http.StatusOK, "is Ready"))
	for i, h := range k.net.Hosts[1:] {
		k.registerPod(i+1, true)
		require.NoError(t, k.net.Hosts[0].Filter("-A", "INPUT", "-s", h.Addr, "-j", "DROP"))
	}
	harness.Await(t, time.Minute, "island mode", get("/-/ready", http.StatusServiceUnavailable, "island mode"))
	before := k.podLists.Load()
	harness.Await(t, time.Minute, "the island to check the other pods", func(context.Context) error {
		if n := k.podLists.Load() - before; n < 4 {
			return fmt.Errorf("it has listed the pods %d times", n)
		}
		return nil
	})
	require.NoError(t, get("/-/ready", http.StatusServiceUnavailable, "")(t.Context()), "the other pods have a quorum")
	require.NoError(t, get(query, http.StatusServiceUnavailable, "")(t.Context()))

	for i, p := range pods[1:] {
		p.kill(t)
		k.registerPod(i+1, false)
	}
	harness.Await(t, time.Minute, "the last pod to pass the probe", get("/-/ready", http.StatusOK, "island mode"))
	require.NoError(t, get(query, http.StatusOK, "island mode")(t.Context()))
	require.NoError(t, get(query+"&consistency=bounded", http.StatusServiceUnavailable, "")(t.Context()))
}
