// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/internal/progress"
)

func TestLongPollLastsWhileTheOtherNodeProgresses(t *testing.T) {
	simulate(t, func(t *sim) {
		nodes := startCluster(t, nil)
		background, worker := progress.Track(t.Context())
		step := progress.Begin(background, "Rewriting", 0, "blocks")
		slow := transport.NewLongPoll[struct{}, struct{}]("slow")
		slow.Handle(nodes[1].RPC, func(ctx context.Context, _ struct{}) (struct{}, error) {
			defer progress.Follow(ctx, worker)()
			<-ctx.Done()
			return struct{}{}, ctx.Err()
		})
		ctx, cancel := progress.Watch(t.Context(), 20*time.Second)
		defer cancel()
		ended := make(chan error, 1)
		go func() {
			_, err := slow.Do(ctx, nodes[0].RPC, nodes[0].Roster.Alive, nodes[1].ID(), struct{}{})
			ended <- err
		}()
		time.Sleep(time.Second)
		for range 6 {
			step.Add(1)
			time.Sleep(11 * time.Second)
		}
		require.Empty(t, ended)
		require.Equal(t, "Rewriting on node "+nodes[1].ID()+": 6 blocks", progress.From(ctx).Status().String())
		require.EqualError(t, <-ended, "no progress for 20s")
	})
}
