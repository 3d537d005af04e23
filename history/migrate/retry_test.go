// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package migrate

import (
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
)

// A step on a full disk is retried for ever, so its attempts must not keep the rules waiting.
func TestRepeatedFailuresAreNoProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mg := &Migrator{logger: slog.New(slog.DiscardHandler), failures: prometheus.NewCounter(prometheus.CounterOpts{Name: "failures"})}
		results := []error{imports.ErrBusy, imports.ErrBusy, syscall.ENOSPC, syscall.ENOSPC, syscall.ENOSPC, nil}
		var failing []bool
		require.NoError(t, mg.retry(t.Context(), "block", func() error {
			failing = append(failing, mg.failing.Load())
			return results[len(failing)-1]
		}))
		require.Equal(t, []bool{false, false, false, false, false, true}, failing)
		require.False(t, mg.failing.Load())
	})
}
