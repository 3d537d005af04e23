// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

func TestCallsRunConcurrentlyAndKeepTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure, start := errors.New("no response"), time.Now()
		delays := []time.Duration{3 * time.Second, time.Second, 2 * time.Second}
		results, errs := peers.AskAll(delays, func(d time.Duration) (string, error) {
			time.Sleep(d)
			if d == time.Second {
				return "partial", failure
			}
			return d.String(), nil
		})
		require.Equal(t, []string{"3s", "partial", "2s"}, results)
		require.Equal(t, []error{nil, failure, nil}, errs)
		require.Equal(t, 3*time.Second, time.Since(start))
		require.Equal(t, []string{"3s", "1s", "2s"}, peers.AskEach(delays, time.Duration.String))
	})
}
