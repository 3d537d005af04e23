// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package rolling

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/deucaliondb/deucalion/cluster/maintenance"
)

// poll calls step with the current status until it succeeds. It returns the last error once the
// timeout has passed. The status itself may fail meanwhile, because its source restarts too.
func (r *roll) poll(ctx context.Context, step func([]Node) error) error {
	start := time.Now()
	lastReport, lastHope, lastProgress := start, start, start
	seen := observed{}
	busyInterval := firstBusyReport
	for {
		nodes, err := r.cluster.Nodes(ctx)
		if err == nil {
			err = step(nodes)
		}
		if seen.advance(nodes) && !r.timeout.Total {
			lastProgress = time.Now()
		}
		if !errors.As(err, new(lastingError)) {
			lastHope = time.Now()
		}
		isBusy := errors.As(err, new(maintenance.RestartBusyError))
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return errors.New("the command was interrupted")
		case errors.As(err, new(permanentError)), time.Since(lastHope) >= patience:
			return err
		case errors.Is(err, errSettling) && time.Since(lastProgress) < r.timeout.Time+2*settleTime:
		case time.Since(lastProgress) >= r.timeout.Time:
			return fmt.Errorf("gave up after %s (--timeout): %w", r.timeout.Time, err)
		case time.Since(lastReport) >= reportInterval, isBusy && time.Since(lastReport) >= busyInterval:
			lastReport, busyInterval = time.Now(), reportInterval
			fmt.Fprintf(r.out, "  still waiting after %s: %s\n", time.Since(start).Round(time.Second), err)
		}
		// The jitter separates two commands whose nodes have refused because of each other.
		select {
		case <-ctx.Done():
		case <-time.After(pollInterval + rand.N(pollInterval/2)):
		}
	}
}

// furthest is how far a node has got in a wait. Only catchUpTicks may decrease, because each
// download counts its own. A node that crashes and repeats its start must not prolong the wait.
type furthest struct {
	startTicks, catchUpTicks, applied uint64
}

// observed has how far each node has got, by ID.
type observed map[string]furthest

// advance records the status of the nodes, and reports whether any has got further than before.
func (o observed) advance(nodes []Node) (advanced bool) {
	for _, n := range nodes {
		now := o[n.ID]
		if n.Reachable() {
			now.catchUpTicks = cmp.Or(n.Work.Ticks, now.catchUpTicks)
		} else {
			now.startTicks = max(now.startTicks, n.Work.Ticks)
		}
		if n.Lag > maintenance.MaxRestartLag {
			now.applied = max(now.applied, n.Applied)
		}
		advanced = advanced || now != o[n.ID]
		o[n.ID] = now
	}
	return advanced
}
