// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package protocol

import "github.com/deucaliondb/deucalion/fsm/entry"

// Long-term storage, which history/shipper maintains.
var (
	// BucketAttr is published by every node that has a bucket.
	BucketAttr = newAttribute[OwnerRecordCheck]("bucket")

	// HistoryField describes the samples in a node's local storage and in the bucket.
	HistoryField = newStatusField[HistoryStatus]("history")
)

// MigrationAttr is reported while history/migrate migrates a node's Prometheus data directory.
var MigrationAttr = newAttribute[MigrationProgress]("adopting")

// Block imports, which cluster/imports distributes.
var (
	// ImportTurnCall reports whether a node has claimed the turn to import.
	ImportTurnCall = newCall[struct{}, bool]("import-turn")

	// ImportFetchCall returns once a node has fetched the files of an import.
	ImportFetchCall = newLongPoll[ImportFetchRequest, struct{}]("import")

	// ImportAbortCall makes a node discard the files of the import with the given ID.
	ImportAbortCall = newCall[string, struct{}]("import-abort")

	// ImportSupersededCall reports whether a node would send a snapshot instead of the entry at the
	// given log index.
	ImportSupersededCall = newCall[uint64, bool]("import-superseded")
)

// OwnerRecordCheck is the result of a node's latest search for the owner record.
type OwnerRecordCheck struct {
	Token string `json:"token"` // The token of the record that the node looked for.
	Found bool   `json:"found"`
}

// HistoryStatus is the "history" status field of a node in /api/v1/cluster.
type HistoryStatus struct {
	Local []TimeRange `json:"local"` // The time ranges in this node's local storage.

	// The remaining fields describe object storage.

	Blocks int         `json:"blocks"`
	Bytes  int64       `json:"bytes"`
	Ranges []TimeRange `json:"ranges"`
	// Until is the end of the last uploaded range, or 0.
	Until int64 `json:"until"`
	// Changes counts the deletes and imports that the blocks do not reflect yet. Changed holds
	// their time ranges.
	Changes int         `json:"changes,omitempty"`
	Changed []TimeRange `json:"changed,omitempty"`
	// Missing are the ranges of blocks whose samples cannot be read.
	Missing []TimeRange `json:"missing,omitempty"`
	// ForeignBlocks counts the read-only blocks among Blocks.
	ForeignBlocks int `json:"foreign_blocks,omitempty"`
	// AwaitingAdoption counts the read-only blocks that a delete or the retention would change.
	AwaitingAdoption int      `json:"awaiting_adoption,omitempty"`
	Warnings         []string `json:"warnings,omitempty"`
	// Examined counts the blocks that the leader's listing of the bucket has examined so far. It is 0
	// between listings.
	Examined int64 `json:"examined,omitempty"`
	// Err is the error of a task that is failing. Only the leader sets it.
	Err string `json:"err,omitempty"`
}

// TimeRange is a time range in Unix milliseconds. To is exclusive.
type TimeRange struct {
	From int64 `json:"from"`
	To   int64 `json:"to"`
}

// MigrationProgress is the state of a running migration, as a node publishes it.
type MigrationProgress struct {
	Blocks  int    `json:"blocks"` // Number of sources. The write-ahead log counts as one.
	Done    int    `json:"done"`
	Refused int    `json:"refused,omitempty"` // Sources in Done that failed. The log has the reasons.
	Samples uint64 `json:"samples"`
	// Newest reports that the most recent samples, which are imported first, are in the cluster.
	Newest bool `json:"newest"`
	// Standby reports that the cluster has the samples of another HA replica, so that this directory
	// only fills their gaps.
	Standby bool `json:"standby,omitempty"`
	// Ticks changes while the migration makes progress, because one block can take hours.
	Ticks uint64 `json:"ticks,omitempty"`
}

// ImportFetchRequest names an import, and the node that has its files.
type ImportFetchRequest struct {
	Import entry.Import `json:"import"`
	From   string       `json:"from"`
}
