// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"fmt"

	"github.com/oklog/ulid/v2"

	"github.com/deucaliondb/deucalion/history/bucket"
)

// Requests for a block can fail although the bucket works, for example in an archive tier. That can
// last for years, so each such block has its own backoff. The functions in this file only run after
// a successful listing, so that an outage of the whole bucket delays nothing beyond its end.

// backOff doubles the backoff of the blocks whose requests have failed since the previous
// observations, logs them, and schedules the next listing.
func (l *leader) backOff(previous map[ulid.ULID]*observation) {
	l.listing.pause = listInterval
	failed, example := 0, ulid.ULID{}
	for id, o := range l.listing.seen {
		if o.err == nil {
			continue
		}
		if last := previous[id]; last != o {
			if o.backoff = retryInterval; last != nil {
				o.backoff = min(max(2*last.backoff, retryInterval), probeInterval)
			}
			failed, example = failed+1, id
		}
		l.listing.pause = min(l.listing.pause, o.backoff)
	}
	if failed > 0 {
		o := l.listing.seen[example]
		l.metrics.failures.Inc()
		l.opts.Logger.Warn("Cannot read blocks in object storage, will retry; see `deucalion bucket ls`",
			"blocks", failed, "example", example, "retry_in", o.backoff, "err", o.err)
	}
}

// publishUnreadable shows the queried blocks whose requests fail in the status and the metrics.
// Blocks that are not in the catalog show as gaps instead.
func (l *leader) publishUnreadable(c bucket.Catalog) {
	var count int64
	var err error
	for _, b := range c.Blocks {
		if o := l.listing.seen[b.ULID]; o.err != nil && b.Health == bucket.Healthy {
			count, err = count+1, fmt.Errorf("block %s: %w", b.ULID, o.err)
		}
	}
	l.unreadable.Store(count)
	l.setError("examine blocks", err)
}
