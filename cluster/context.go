// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cluster

import (
	"context"

	"github.com/deucaliondb/deucalion/cluster/raftnode"
)

// FailFast returns a context whose requests do not wait for a leader once Requests.Leaderless
// returns an error. It is for the requests of clients, which can turn to another node. Scrapes and
// rules cannot, so they wait.
func FailFast(ctx context.Context) context.Context {
	return raftnode.FailFast(ctx)
}
