// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cluster/protocol"
)

func TestAwaitSuccessor(t *testing.T) {
	for _, c := range []struct {
		backlog      int
		status, want string
	}{
		{minBacklog, `{"covers":true}`, "peer"},
		{minBacklog - 1, `{"covers":true}`, ""},
		{minBacklog, `{"covers":true,"store":true}`, ""},
		{minBacklog, `{}`, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			members := func() []cluster.Member {
				told := map[string]json.RawMessage{protocol.IslandAttr.Name(): []byte(c.status)}
				return []cluster.Member{{ID: "peer", Told: told, Stale: time.Since(start) < 2*time.Second}}
			}
			require.Equal(t, c.want, awaitSuccessor(t.Context(), func() int { return c.backlog }, members), c)
		})
	}
}
