// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/kv"
	"github.com/deucaliondb/deucalion/monitor/appender"
	"github.com/deucaliondb/deucalion/monitor/internal/testnode"
)

// The ruler's key-value writes stay local in island mode, and go to the Raft log otherwise.
func TestRulePutFollowsIslandMode(t *testing.T) {
	log, local := testnode.NewSolo(t), openTestStore(t)
	i := &Island{opts: Options{Appendable: appender.New(appender.Options{FSM: log.FSM, Proposer: log})}}
	put := func(ctx context.Context, id string) {
		var changes kv.Changes
		kv.RuleAlerts.Set(&changes, id, []byte{1})
		require.NoError(t, i.ForRules().(kv.Writer).Put(ctx, kv.Unfenced, changes))
	}
	put(t.Context(), "replicated")
	put(context.WithValue(t.Context(), storeKey{}, local), "local")
	require.Equal(t, []string{"replicated"}, kv.RuleAlerts.IDs(log.FSM))
	require.Equal(t, []string{"local"}, kv.RuleAlerts.IDs(kv.Snapshot(local.values)))
}
