// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/url"
	"path"
	"slices"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/store"
	"github.com/deucaliondb/deucalion/storage/compaction"
)

const (
	// copyWindow is the time range of a fully compacted block in long-term storage.
	copyWindow = 24 * compaction.Partition
	// unstableCopy takes the place of a fingerprint if the next backup must export the range again.
	unstableCopy = "unstable"
)

// NeedsCopy reports whether a cluster has long-term storage, and the repository is in another place.
// It looks for the newest block, because an old copy of the bucket has the others too.
func (r *Repository) NeedsCopy(ctx context.Context, node client.Endpoint) (bool, error) {
	n := newNode(node, r.logger)
	if err := n.awaitListing(ctx); err != nil {
		return false, err
	}
	h, err := n.readHistory(ctx, url.Values{"partitions": {"false"}})
	if err != nil || !h.Retention.Bucket {
		return false, err
	}
	c, err := catalogOf(h.LongTerm)
	if err != nil || len(c.Blocks) == 0 {
		return true, err
	}
	newest := slices.MaxFunc(c.Blocks, func(a, b bucket.Block) int { return cmp.Compare(a.MaxTime, b.MaxTime) })
	isHere, err := r.root.Exists(ctx, path.Join(newest.ULID.String(), metaFile))
	if err != nil && r.root.IsAccessDeniedErr(err) { // The credentials may be limited to the folder.
		return true, nil
	}
	return !isHere, err
}

// withLongTerm adds the time ranges of long-term storage to the partitions of the nodes, and records
// their fingerprints.
func (t *backupRun) withLongTerm(local []client.Partition) ([]client.Partition, error) {
	b := t.backup
	if !b.hadBucket() {
		return local, nil
	}
	c, err := catalogOf(b.LongTerm)
	if err != nil {
		return nil, err
	}
	all := copyRanges(c, local)
	for _, p := range all {
		if sum := fingerprint(c, local, p); sum != "" {
			b.Copied[p.Start] = sum
		}
	}
	return all, nil
}

// copyRanges returns sorted, disjoint ranges that cover the local partitions and the blocks of c. A
// window without local samples is one range, so that a compacted block is read and indexed once.
func copyRanges(c bucket.Catalog, local []client.Partition) []client.Partition {
	hasLocal := map[int64]bool{}
	for _, p := range local {
		hasLocal[compaction.Window(p.Start, copyWindow)] = true
	}
	ranges := map[int64]client.Partition{}
	for _, x := range c.Blocks {
		for at := x.MinTime; at < x.MaxTime; {
			width := int64(copyWindow)
			if hasLocal[compaction.Window(at, copyWindow)] {
				width = compaction.Partition
			}
			start := compaction.Window(at, width) * width
			at = start + width
			ranges[start] = client.Partition{Start: start, End: at}
		}
	}
	for _, p := range local {
		ranges[p.Start] = p
	}
	return slices.SortedFunc(maps.Values(ranges), func(a, b client.Partition) int { return cmp.Compare(a.Start, b.Start) })
}

// fingerprint identifies the blocks and deletes that an export of p reads in long-term storage. It
// is empty if the export reads only local samples.
func fingerprint(c bucket.Catalog, local []client.Partition, p client.Partition) string {
	var text []byte
	for _, x := range c.Blocks {
		onNodes := x.Mirrored() && p.Start >= c.Kept
		if x.Overlaps(p.Start, p.End-1) && !onNodes {
			text = fmt.Appendln(text, x.ULID, x.Rank(), x.Replica, c.Hiding(x))
		}
	}
	if text == nil {
		return ""
	}
	// A partition that has lost its last local sample is no longer listed, so it has no Changed flag.
	sum := sha256.Sum256(fmt.Append(text, isAmong(local, p)))
	return fmt.Sprintf("%x", sum[:16])
}

// isAmong reports whether one of the sorted partitions begins with p.
func isAmong(partitions []client.Partition, p client.Partition) bool {
	_, found := slices.BinarySearchFunc(partitions, p.Start, func(l client.Partition, start int64) int { return cmp.Compare(l.Start, start) })
	return found
}

// confirmCopy invalidates the fingerprint of p unless it describes the export. h is the state of
// the cluster after that export.
func (t *backupRun) confirmCopy(h *client.History, p client.Partition) error {
	planned, copied := t.backup.Copied[p.Start]
	if !copied {
		return nil
	}
	if !h.Retention.Bucket {
		return fmt.Errorf("the cluster stopped using its bucket during the backup; %w", errClusterChanged)
	}
	c, err := catalogOf(h.LongTerm)
	tooRecent := p.End > t.backup.Time.Add(-store.MinBlockAge).UnixMilli()
	if tooRecent || fingerprint(c, t.local, p) != planned {
		t.backup.Copied[p.Start] = unstableCopy
	}
	return err
}

// catalogOf decodes t, which may be nil.
func catalogOf(t *client.LongTerm) (bucket.Catalog, error) {
	if t == nil {
		return bucket.Catalog{}, nil
	}
	listed, err := bucket.DecodeBlocks(t.Blocks)
	return bucket.Catalog{Blocks: listed, Masks: t.Deletes, InheritedMasks: t.Inherited, Kept: t.Kept}, err
}
