// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rejoin

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/peers"
)

// A bootstrapping node gets its vote even if other nodes joined before it checked the
// configuration. Otherwise, two such nodes out of three would leave the cluster permanently without
// a leader.
func TestBootstrapEndsRecovery(t *testing.T) {
	for _, c := range []struct {
		name   string
		voters []string
		votes  bool
	}{
		{"as agreed", []string{"a", "b", "c"}, true},
		{"grown", []string{"a", "b", "c", "d"}, true},
		{"another cluster", []string{"a", "x", "y"}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, err := Open(t.TempDir(), true, slog.New(slog.DiscardHandler))
				require.NoError(t, err)
				require.NoError(t, s.AgreeToBootstrap([]string{"a", "b", "c"}))
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				s.Rejoin(ctx, Node{
					ID: "b", Started: time.Now(), Voters: func() []string { return c.voters }, Seen: func() []string { return nil },
					Ask: func(context.Context, ...string) map[string]peers.Report { return nil },
				})
				require.Equal(t, c.votes, s.Get() == nil)
			})
		})
	}
}
