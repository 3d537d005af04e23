// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package snapshotstore

import (
	"context"
	"time"

	"github.com/deucaliondb/deucalion/cluster/transport"
)

// While this node holds a lease on a snapshot, the source keeps its files and the log after it, and
// keeps offering it. One download is therefore enough, however many snapshots the source takes
// meanwhile.

// leaseCallTimeout limits a call that renews or ends a lease.
const leaseCallTimeout = leaseTTL / 4

func (c *Fetcher) sourceOf(o *offer) transport.FileSource {
	return transport.FileSource{From: c.from, Node: o.Node, Kind: Kind, ID: o.Snapshot}
}

// renewLease keeps the lease on the snapshot that this node is fetching, until ctx is done. Minutes
// can pass without a download, while the node verifies a corrupt base or loads the result.
func (c *Fetcher) renewLease(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(leaseTTL / 4):
		}
		o := c.leased.Load()
		applied, _ := c.node.Applied()
		if o == nil || applied >= o.manifest.Index {
			continue
		}
		call, cancel := context.WithTimeout(ctx, leaseCallTimeout)
		err := c.sourceOf(o).Touch(call, o.manifest.State.Path, o.manifest.State.Size)
		cancel()
		if err != nil && ctx.Err() == nil {
			c.logger.Debug("Failed to renew the lease on the offered snapshot", "err", err)
		}
	}
}

// endLease makes the source offer its newest snapshot again, which may be intact or fit on the disk.
// If the call fails, the lease expires.
func (c *Fetcher) endLease(ctx context.Context) {
	o := c.leased.Swap(nil)
	if o == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaseCallTimeout)
	defer cancel()
	if err := c.sourceOf(o).Release(ctx, o.manifest.State.Path, o.manifest.State.Size); err != nil {
		c.logger.Debug("Failed to end the lease on the offered snapshot", "err", err)
	}
}
