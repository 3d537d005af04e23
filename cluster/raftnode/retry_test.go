// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/fsm"
)

func TestRetryTellsSlowLeaderFromNoLeader(t *testing.T) {
	f, err := fsm.Open(fsm.Options{Dir: t.TempDir()}, "")
	require.NoError(t, err)
	defer f.Close()
	for want, firstErr := range map[string]error{"may be overloaded": context.DeadlineExceeded, "no leader": ErrNotLeader} {
		synctest.Test(t, func(t *testing.T) {
			c := &LeaderClient{fsm: f, life: &Lifecycle{serving: t.Context()}, watch: &leaderWatch{ctx: t.Context()}}
			calls := 0
			_, _, err := Retry(t.Context(), c, func(ctx, _ context.Context) (int, error) {
				calls++
				if calls == 1 {
					return 0, firstErr
				}
				<-ctx.Done()
				return 0, ctx.Err()
			})
			require.ErrorIs(t, err, ErrNoLeader)
			require.ErrorContains(t, err, want)
		})
	}
}
