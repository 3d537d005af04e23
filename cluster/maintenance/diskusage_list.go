// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package maintenance

// The code in diskusage*.go lists what occupies the disk of a data directory.
//
// It only measures used space. Package cluster/disk monitors the free space, and decides which
// files to reclaim.

import (
	"cmp"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/tsdb"
)

// UsageKind is a use of disk space. Its value is a metric label.
type UsageKind string

// The kinds of disk usage. Hidden and AwaitingUpload are estimated from the blocks' time ranges.
const (
	// Blocks is live/, except for the next two kinds. It includes deleted samples, and those that a
	// rule of the retention policy hides.
	Blocks UsageKind = "blocks"
	// Hidden is the samples older than a shortened retention, which the undo window keeps.
	Hidden UsageKind = "hidden_samples"
	// AwaitingUpload is the samples from the oldest one that is not in the bucket yet.
	AwaitingUpload UsageKind = "awaiting_upload"
	// Prometheus is the blocks and the write-ahead log of a migrated Prometheus.
	Prometheus UsageKind = "prometheus"
	// UserSnapshots is snapshots/.
	UserSnapshots UsageKind = "user_snapshots"
	// BeforeRecovery is before-recovery-*.
	BeforeRecovery UsageKind = "before_recovery"
	// Quarantined is the corrupt files that were moved aside as *.damaged*, and leftover/.
	Quarantined UsageKind = "quarantined"
	// RaftSnapshots is saved memtables, label segments, pinned blocks and a catch-up's download.
	RaftSnapshots UsageKind = "raft_snapshots"
	// Imports is the running imports, and the blocks that finished ones pin.
	Imports UsageKind = "imports"
	// RaftLog is raft/.
	RaftLog UsageKind = "raft_log"
	// Island is the samples that were collected in island mode.
	Island UsageKind = "island"
	// Cache is objstore-cache/.
	Cache UsageKind = "cache"
	// Other is other programs, unknown files, and space that the file system reserves or has no
	// inodes for.
	Other UsageKind = "other"
)

// UsageKinds lists all kinds. A file with several hard links counts toward the first kind that has
// one, so a snapshot counts only the blocks that are no longer live.
var UsageKinds = []UsageKind{
	Blocks, Hidden, AwaitingUpload, Prometheus, UserSnapshots, BeforeRecovery, Quarantined,
	RaftSnapshots, Imports, RaftLog, Island, Cache, Other,
}

var descriptions = map[UsageKind]string{
	Blocks:         "blocks",
	Hidden:         "hidden samples",
	AwaitingUpload: "blocks that await upload",
	Prometheus:     "old Prometheus files",
	UserSnapshots:  "user snapshots",
	BeforeRecovery: "before-recovery-* directories",
	Quarantined:    "quarantined files",
	RaftSnapshots:  "Raft snapshots",
	Imports:        "imports",
	RaftLog:        "Raft log",
	Island:         "island mode samples",
	Cache:          "object storage cache",
	Other:          "other programs",
}

// unneeded are the kinds that the node does not need, and that no retention frees.
var unneeded = []UsageKind{Prometheus, UserSnapshots, BeforeRecovery, Quarantined}

// UsageList is the result of a scanUsage.
type UsageList struct {
	Bytes map[UsageKind]int64
	// Quarantined holds the paths of the corrupt Raft state, relative to the data directory.
	Quarantined []string
	// Held has the replaced blocks in Raft snapshots and imports that unneeded files link too, so
	// releasing them frees nothing.
	Held map[ulid.ULID]bool

	linkedBy map[ulid.ULID][]UsageKind // The unneeded files that link each live block.
}

// LinkedBy names the unneeded files that link any of the blocks that end by cutoff, or returns "".
// Dropping such a block frees nothing.
func (l UsageList) LinkedBy(blocks []tsdb.BlockMeta, cutoff int64) string {
	var names []string
	for _, kind := range unneeded {
		isLinked := func(b tsdb.BlockMeta) bool { return b.MaxTime <= cutoff && slices.Contains(l.linkedBy[b.ULID], kind) }
		if slices.ContainsFunc(blocks, isLinked) {
			names = append(names, descriptions[kind])
		}
	}
	return strings.Join(names, " and ")
}

// UnneededBytes returns the size of the files that the node does not need, and that no retention
// frees.
func (l UsageList) UnneededBytes() (bytes int64) {
	for _, kind := range unneeded {
		bytes += l.Bytes[kind]
	}
	return bytes
}

// String names the kinds that occupy any space, largest first.
func (l UsageList) String() string {
	kinds := slices.Clone(UsageKinds)
	slices.SortStableFunc(kinds, func(a, b UsageKind) int { return cmp.Compare(l.Bytes[b], l.Bytes[a]) })
	var parts []string
	for _, kind := range kinds {
		if l.Bytes[kind] > 0 {
			parts = append(parts, descriptions[kind]+" "+humanize.IBytes(uint64(l.Bytes[kind])))
		}
	}
	return strings.Join(parts, ", ")
}
