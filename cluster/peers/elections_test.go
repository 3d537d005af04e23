// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package peers

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/protocol"
)

func TestElections(t *testing.T) {
	var e Elections
	at := time.Unix(1000, 0).UTC()
	e.Record(at, 1, "") // There has been no leader yet.
	require.Empty(t, e.List())
	e.Record(at, 2, "a")
	e.Record(at, 2, "a")                  // A repeated observation.
	e.Record(at.Add(-time.Second), 2, "") // The last contact preceded the observation.
	e.Record(at, 3, "")                   // A failed election.
	e.Record(at, 4, "a")
	require.Equal(t, []protocol.Election{{Time: at, Term: 2, Leader: "a"}, {Time: at, Term: 2, Leader: ""}, {Time: at, Term: 4, Leader: "a"}}, e.List())

	for term := range uint64(1000) {
		e.Record(at, 10+term, "b")
	}
	all := e.List()
	require.Len(t, all, maxElections)
	require.Equal(t, protocol.Election{Time: at, Term: 1009, Leader: "b"}, all[maxElections-1])
}
