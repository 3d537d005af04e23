// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fault

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/prometheus/common/model"

	"github.com/deucaliondb/deucalion/test/framework/client"
)

// timeouts are the settings of the nodes that decide what a fault of a given length causes. They are
// read from a running node, so that the faults follow any change of the defaults.
type timeouts struct{ election, island, staleness time.Duration }

func readTimeouts(ctx context.Context, n *Node) (timeouts, error) {
	cl := n.Client().At(client.Local)
	defer cl.Close()
	var flags map[string]string
	if err := cl.Data(ctx, "/api/v1/status/flags", nil, &flags); err != nil {
		return timeouts{}, err
	}
	var t timeouts
	for name, field := range map[string]*time.Duration{
		"cluster.election-timeout": &t.election,
		"cluster.island-after":     &t.island,
		"query.max-staleness":      &t.staleness,
	} {
		d, err := model.ParseDuration(flags[name])
		if err != nil {
			return timeouts{}, fmt.Errorf("--%s of %s: %w", name, n.Name, err)
		}
		*field = time.Duration(d)
	}
	return t, nil
}

// outage draws the duration of a partition or pause. In equal shares, it ends before the election
// timeout, during or after the election, or after a node without a quorum has become an island.
func (t timeouts) outage(rng *rand.Rand) time.Duration {
	switch rng.IntN(3) {
	case 0:
		return between(rng, t.election/10, t.election)
	case 1:
		return between(rng, t.election, 2*t.election)
	default:
		return max(t.island, t.election) + between(rng, t.election/2, t.election)
	}
}

func between(rng *rand.Rand, from, to time.Duration) time.Duration {
	return from + time.Duration(rng.Int64N(int64(to-from)))
}
