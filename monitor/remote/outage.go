// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remote

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/monitor/appender/writers"
)

// An endpoint without an out-of-order window takes the samples of an outage only before the later
// ones. So a feed stops where the log continues after an outage, waits for the island merge, and sends
// the offers of all nodes as part of its backlog (outage_send.go). Its position stays before the
// outage meanwhile, so the next leader does the same, and the nodes do not send their offers themselves.

// offerPatience is how long a feed waits for a node whose offers it cannot read. It allows for a
// restart of that node.
const offerPatience = time.Minute

// Islands is the part of *island.Island that a Shipper uses. The methods are documented there.
type Islands interface {
	Outages() []writers.Range
	AwaitMerges(ctx context.Context, outage writers.Range) (wasOutage bool)
	AwaitReturn(ctx context.Context, node string, markedAt time.Time) (responds bool)
}

// knownOutages is what a feed knows about the outages of the cluster.
type knownOutages struct {
	ahead  []writers.Range // Those that the feed has yet to pass.
	index  uint64          // ahead is complete for the log up to this index.
	passed map[int64]bool  // By start.
	// resumedAt is when the entry at the feed's first position was appended, in Unix milliseconds. The
	// outages that had ended by then are behind the feed.
	resumedAt int64
}

func (f *feed) resetOutages() {
	f.outages = knownOutages{passed: map[int64]bool{}, resumedAt: math.MinInt64}
	if at, ok := f.log.AppendedAt(f.enqueued.index); ok {
		f.outages.resumedAt = at.UnixMilli()
	}
}

func (f *feed) refreshOutages() {
	k := &f.outages
	k.index, _ = f.shipper.opts.FSM.Applied()
	k.ahead = slices.DeleteFunc(slices.Clone(f.shipper.opts.Islands.Outages()), func(o writers.Range) bool {
		return k.passed[o.From] || o.To < k.resumedAt
	})
}

// outageBefore returns the latest outage that the feed has yet to pass, and that precedes an entry. It
// marks all such outages as passed.
func (f *feed) outageBefore(index uint64) (latest writers.Range, found bool) {
	k := &f.outages
	if index > k.index {
		f.refreshOutages()
	}
	if len(k.ahead) == 0 {
		return latest, false
	}
	appendedAt, _ := f.log.AppendedAt(index)
	k.ahead = slices.DeleteFunc(k.ahead, func(o writers.Range) bool {
		// An outage is recorded from one heartbeat to the next, so entries overlap both of its ends.
		precedes := appendedAt.UnixMilli() > o.From+(o.To-o.From)/2
		if precedes {
			k.passed[o.From], latest, found = true, o, true
		}
		return precedes
	})
	return latest, found
}

// passOutages sends the samples of the outages that precede the entry at index.
func (f *feed) passOutages(ctx context.Context, index uint64) {
	outage, found := f.outageBefore(index)
	if !found {
		return
	}
	wasOutage := f.shipper.opts.Islands.AwaitMerges(ctx, outage)
	if !wasOutage {
		return
	}
	c := f.shipper.opts.Cluster
	nodes := append(slices.Sorted(maps.Keys(c.Roster.Reports())), c.Roster.ID())
	f.sendOffers(ctx, &outageSender{feed: f, until: f.nextOutage(outage.To), nodes: nodes}, offerPatience)
}

// nextOutage returns the start of the first outage from t on that the feed has yet to pass, or
// math.MaxInt64. The log between two outages goes between their samples.
func (f *feed) nextOutage(t int64) int64 {
	f.refreshOutages()
	start := int64(math.MaxInt64)
	for _, o := range f.outages.ahead {
		if o.From >= t {
			start = min(start, o.From)
		}
	}
	return start
}

// sendOffers runs s until it has succeeded, and goes on without the nodes that fail for longer than
// patience. Those send their offers themselves, and count the samples that the endpoint rejects.
func (f *feed) sendOffers(ctx context.Context, s *outageSender, patience time.Duration) {
	var failingSince time.Time
	for {
		ranges := s.ranges
		err := s.run(ctx)
		if err == nil || ctx.Err() != nil {
			return
		}
		if failingSince.IsZero() || s.ranges > ranges {
			failingSince = time.Now()
		}
		if time.Since(failingSince) < patience {
			f.retryLater(ctx, "read", err)
			continue
		}
		f.shipper.opts.Logger.Warn("Resuming remote write without some samples of an outage; the endpoint needs an out-of-order window for them",
			"remote_name", f.endpoint.name, "err", err)
		failure, ok := errors.AsType[nodeError](err)
		if !ok {
			return
		}
		s.dropNode(failure.node)
	}
}
