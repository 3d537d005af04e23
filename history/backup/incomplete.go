// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/history/client"
)

// A cluster may know that it lacks samples, as during a migration. Its backup then stores the other
// samples, records those gaps in its manifest, and fails. So do its verification and its restore.

// listingTimeout is how long a backup waits for a cluster's first listing of its bucket.
const listingTimeout = time.Minute

func isUnlisted(h *client.History) bool {
	return h.Retention.Bucket && (h.Unlisted || h.LongTerm == nil)
}

// awaitListing waits until the cluster knows the blocks in a bucket that it has just been given.
func (n *node) awaitListing(ctx context.Context) error {
	for end := time.Now().Add(listingTimeout); ; {
		h, err := n.readHistory(ctx, url.Values{"partitions": {"false"}, "start": {"0"}, "end": {"0"}})
		if err != nil || !isUnlisted(h) || time.Now().After(end) {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		}
	}
}

// gapsOf returns why a backup of the cluster would be incomplete. A node of release 0.9.0 sends no
// Gaps, and knows only those of its bucket.
func gapsOf(h *client.History) []string {
	switch {
	case len(h.Gaps) > 0, !h.Retention.Bucket:
		return h.Gaps
	case isUnlisted(h):
		return []string{"the cluster has not listed its bucket yet; the leader's log has the cause"}
	}
	return h.Excluded
}

// checkComplete returns an error if the backup has gaps.
func (b *Backup) checkComplete() error {
	if len(b.Gaps) == 0 {
		return nil
	}
	return fmt.Errorf("backup %s is incomplete, and has only the other samples:\n  %s", b.Name(), strings.Join(b.Gaps, "\n  "))
}

// RecordedGaps returns b.Gaps in the form in which a restore reports them.
func (b *Backup) RecordedGaps() (gaps []Gap) {
	for _, cause := range b.Gaps {
		gaps = append(gaps, Gap{Cause: "samples that the cluster lacked at the time of the backup: " + cause})
	}
	return gaps
}

// isPartial reports whether b cannot replace an earlier backup, because it is preliminary or has gaps.
func (b *Backup) isPartial() bool { return b.Preliminary || len(b.Gaps) > 0 }
