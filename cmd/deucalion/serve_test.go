// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A second SIGTERM aborts the shutdown, except in a Kubernetes pod, where only SIGINT does.
func TestRepeatedSIGTERM(t *testing.T) {
	for _, c := range []struct{ name, apiHost, abortedBy string }{
		{"outside a pod", "", "terminated"},
		{"in a pod", "127.0.0.1", "interrupt"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Setenv("KUBERNETES_SERVICE_HOST", c.apiHost)
			p := launch(t, t.TempDir())
			res, err := http.Get(p.ready(t) + "/api/v1/notifications/live") // This request delays the shutdown.
			require.NoError(t, err)
			defer res.Body.Close()
			terminate := func(logged string) {
				require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
				require.Eventually(t, func() bool { return strings.Contains(p.log.String(), logged) }, time.Minute, 10*time.Millisecond, logged)
			}
			terminate("stopping gracefully")
			if c.apiHost == "" {
				terminate("second signal")
			} else {
				terminate("Ignoring a repeated signal")
				require.NoError(t, p.cmd.Process.Signal(syscall.SIGINT))
			}
			require.Equal(t, 1, p.exitCode(t))
			require.Contains(t, p.log.String(), "second signal ("+c.abortedBy+")")
		})
	}
}
