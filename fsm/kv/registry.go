// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kv

// This file declares every key of the store. The names and encodings are part of the log and
// snapshot formats and must never change; TestRegistryIsPinned enforces that. All times are Unix
// milliseconds.

// Namespaces group keys that are read or copied together.
var (
	// History contains the catalog of long-term storage.
	History = Namespace{"history/"}
	// Rules contains the state of rule evaluation. After a loss of quorum, monitor/island replaces
	// it with the state of a node that kept evaluating rules.
	Rules = Namespace{"rules/"}
	// Inheritance contains the facts that keep new nodes from outvoting the settings in effect.
	Inheritance = Namespace{"inherit/"}
	// PushedConfig contains the versions of the pushed configuration.
	PushedConfig = Namespace{"config/"}
)

// Keys that the state machine (package fsm) writes while it applies log entries.
var (
	// ScrapeSlots records which nodes have recently scraped a target. The ID is that of
	// ScrapedTargets, or below log format level 20 the HexID of the target's hash. The value is a
	// list of fixed-size little-endian records.
	ScrapeSlots = newMap("scrape/", ownerEncoded)

	// ScrapedTargets records the latest scrape and the series of each target. The ID is the HexID of
	// a hash of the target and its job. The leader's scraper deletes the keys of removed jobs.
	ScrapedTargets = newMap("scraped/", ownerEncoded)

	// LoneMarkers lists the series that a stale marker has created and that await being forgotten.
	// Each has its ID and the marker's time, as little-endian 64-bit integers.
	LoneMarkers = newKey("series/lone-markers", ownerEncoded)

	// LastImport is the log index of the most recent import.
	LastImport = newKey("import/last", uvarint)

	// ForgottenTo is the newest timestamp of any series that an entry.Forget has dropped.
	ForgottenTo = newKey("series/forgotten", decimal)

	// RetentionPolicy is the payload of the latest entry.Expiry. It is absent without a policy.
	RetentionPolicy = newKey("retention/policy", ownerEncoded)

	// RetentionGrace takes the place of RetentionPolicy during a grace period. It is the payload of
	// the latest entry.GracePeriod.
	RetentionGrace = newKey("retention/grace", ownerEncoded)

	// RetentionState is the payload of the latest entry.Retention. It replaces the two keys above.
	RetentionState = newKey("retention/state", ownerEncoded)

	// LastPurge is the log index of the latest entry.Purge.
	LastPurge = newKey("retention/last-purge", uvarint)

	// PurgedBefore is the time in the latest entry.Purge. It is absent if the policy has changed since.
	PurgedBefore = newKey("retention/purged-before", decimal)

	// ErasedDeletes is the log index up to which an entry.Erase has forgotten the deletes.
	ErasedDeletes = newKey("erase/deletes", uvarint)

	// LastErasure is the log index of the latest entry.Erase. history/shipper raises it too, when
	// it drops the masks of erased deletes. After each change, every node replaces its snapshots
	// and its log.
	LastErasure = newKey("erase/last", uvarint)

	// ErasureBarrier never exists. A node deletes it to add an entry without effect to the log.
	ErasureBarrier = newKey("erase/barrier", marker)

	// HistoryChanges holds the deletes and imports that long-term storage has yet to process. The
	// ID is the HexID of the log index, and the value is the payload of a delete entry.
	// history/shipper deletes each key after processing it.
	HistoryChanges = newMap("history/change/", ownerEncoded)

	// HistoryPastDeletes holds the deletes that were applied before the cluster reached
	// log format level 9, in the same form as HistoryChanges. history/shipper deletes each key
	// after recording it.
	HistoryPastDeletes = newMap("history/past/", ownerEncoded)

	// HistoryPastComplete is set if HistoryPastDeletes lists every delete that the cluster ever
	// applied. It is the only key that lies within the prefix of another handle.
	HistoryPastComplete = newKey("history/past/complete", marker)
)

// Keys owned by cluster/retention. The state of an old cluster may also have unused keys below
// "capacity/".
var (
	// RetentionStall records why the retention cutoff cannot advance. It is absent otherwise.
	RetentionStall = newJSONKey("retention/stall")

	// RetentionSizeLimit records the cutoff that size-based retention has imposed.
	RetentionSizeLimit = newJSONKey("retention/size-limit")
)

// Keys owned by cluster/consistency.
var (
	// DigestProgress holds the time ranges that the scheduled consistency check has found equal.
	DigestProgress = newJSONKey("digest/progress")

	// DigestFindings holds the parts of the data in which a consistency check has found a problem.
	DigestFindings = newJSONKey("digest/findings")
)

// Keys owned by monitor/rules and monitor/island.
var (
	// RuleGroups holds the time of the latest evaluation and the interval of each rule group. The
	// ID is the rules.GroupKey. The full key also names the group as the owner of its series.
	RuleGroups = newJSONMap("rules/group/")

	// RuleAlerts holds the alerts of each alerting rule that has any. The ID is the group's key, a
	// zero byte and the rule's ID. The value is an 8-byte hash followed by Snappy-compressed JSON.
	RuleAlerts = newMap("rules/alerts/", ownerEncoded)

	// IslandRecord holds the leader's latest heartbeat and the recent periods without a quorum.
	// cluster/settings reads it too.
	IslandRecord = newJSONKey("island/record")

	// IslandReturns never exist. A node deletes the key with its ID before it leaves island mode, which
	// marks the place in the log where remote write must send the node's samples.
	IslandReturns = newMap("island/return/", marker)
)

// Keys owned by query/usage.
var (
	// UsageSince is the time from which every node has recorded the usage of metrics.
	UsageSince = newKey("usage/since", decimal)

	// MetricUses holds the last use of each metric. The ID is the start of the metric's name. The empty
	// ID holds the latest use that was discarded because of a size limit.
	MetricUses = newMap("usage/metric/", decimal)
)

// MachineTags distinguishes the machines that share an advertised host. It is owned by cluster.
var MachineTags = newJSONKey("machines/tags")

// SharedAddresses holds the IP addresses that several machines have. It is owned by cluster.
var SharedAddresses = newJSONKey("machines/shared-addresses")

// UpgradeHold holds the progress of the undo window of an upgrade. It is owned by cluster.
var UpgradeHold = newJSONKey("upgrade/hold")

// RemovedNodes holds, by node ID, the commit index at which an operator has removed the node. It is
// owned by cluster.
var RemovedNodes = newMap("removed/", uvarint)

// RequiredFeatures lists the receivers and protections without which a node does not serve. It is
// owned by cluster/requirement.
var RequiredFeatures = newMap("required/", marker)

// ScrapeMembers holds the set of nodes that share the scrape targets. It is owned by
// monitor/scrape.
var ScrapeMembers = newJSONKey("scraper/members")

// StoredRuleGroups holds the groups of the rules API (rulestore.Group). The ID is the namespace, a
// zero byte and the group's name. It is outside Rules, so that an island cannot undo a change.
var StoredRuleGroups = newJSONMap("stored-rules/")

// DenyRules holds the rules (deny.Rule) that drop samples or refuse queries, by their IDs. The
// values are JSON.
var DenyRules = newMap("deny/", ownerEncoded)

// AgreedConfig holds the hashes of the agreed configuration. The ID is a rollout.Section, a slash and
// the item's ID.
var AgreedConfig = newMap("agreed/", ownerEncoded)

// Keys owned by cluster/config.
var (
	// ConfigVersions holds the config.Version of each stored version. The ID is the HexID of its
	// number.
	ConfigVersions = newJSONMap("config/version/")

	// ConfigBundles holds the files of each stored version, as a gzipped tar archive, under the same ID.
	ConfigBundles = newMap("config/bundle/", ownerEncoded)

	// ConfigBarrier never exists. The leader deletes it to wait until its earlier writes are applied.
	ConfigBarrier = newKey("config-barrier", marker)
)

// Keys owned by cluster.
var (
	// InheritanceRecords holds the rollout.InheritedRecord of each group of settings.
	InheritanceRecords = newJSONMap("inherit/group/")

	// FlagsInEffect holds the rollout.InheritedValues in effect of the group rollout.Flags.
	FlagsInEffect = newJSONKey("inherit/flags")
)

// Keys owned by fsm/usersnapshot. Each holds a usersnapshot.Mark, and the ID is the
// name of a user snapshot.
var (
	// PendingSnapshots holds the snapshots whose API call has not succeeded yet.
	PendingSnapshots = newJSONMap("snapshot/pending/")

	// RemovedSnapshots holds the snapshots of which a node has lost its copy.
	RemovedSnapshots = newJSONMap("snapshot/removed/")

	// DeletedSnapshots holds the snapshots that every node must drop.
	DeletedSnapshots = newJSONMap("snapshot/deleted/")
)

// Keys owned by schedule.Schedule.
var (
	// LastBackup holds the name and the start of the last verified backup.
	LastBackup = newJSONKey("backup/last")

	// LastScheduledBackup is like LastBackup, but only for the backups that had a turn.
	LastScheduledBackup = newJSONKey("backup/scheduled")

	// BackupTurns holds when each running scheduled backup last renewed its turn. The ID is random.
	BackupTurns = newMap("backup/turn/", decimal)

	// BackupsScheduledSince holds, by node ID, since when the node has had a backup interval.
	BackupsScheduledSince = newMap("backup/since/", decimal)
)

// Keys owned by history/bucket, and written by history/shipper.
var (
	// HistoryBlocks lists the blocks in the bucket that are queried (bucket.EncodeBlocks). While it
	// exists, the state machine records deletes and imports in HistoryChanges.
	HistoryBlocks = newKey("history/blocks", ownerEncoded)

	// HistoryRetired lists the blocks that are no longer queried and await deletion
	// (bucket.EncodeBlocks).
	HistoryRetired = newKey("history/retired", ownerEncoded)

	// HistoryAdded holds lists of imported or adopted blocks (bucket.EncodeBlocks) until the leader
	// merges them into HistoryBlocks. The ID is a ULID. Any node may write these keys.
	HistoryAdded = newMap("history/added/", ownerEncoded)

	// HistoryUploading records the intent to upload a block. The ID is the block's ULID, and the
	// value is the uploader's bucket.Scope.
	HistoryUploading = newMap("history/uploading/", decimal)

	// HistorySuspects asks the leader to verify a block. The ID is the block's ULID.
	HistorySuspects = newMap("history/suspect/", marker)

	// HistoryMasks holds the deletes (bucket.Mask) that hide samples of uploaded blocks. The ID
	// is the HexID of the delete's log index.
	HistoryMasks = newJSONMap("history/mask/")

	// HistoryInherited holds the deletes ([]bucket.Mask) of earlier clusters that used the bucket
	// with the same external labels.
	HistoryInherited = newJSONKey("history/inherited")

	// HistoryReview holds the bucket.Review.
	HistoryReview = newJSONKey("history/review")

	// HistoryLabels holds the bucket.LabelHistory.
	HistoryLabels = newJSONKey("history/labels")

	// HistoryForgotten lists the groups of excluded blocks (bucket.Gap.Group) that an operator has
	// given up. Any node may write this key.
	HistoryForgotten = newJSONKey("history/forgotten")

	// HistoryState holds the bucket.State.
	HistoryState = newJSONKey("history/state")

	// HistoryKept is the time from which local storage has all samples, except those that
	// retention has dropped. The state machine raises it when the retention cutoff is lowered.
	HistoryKept = newKey("history/kept", decimal)
)

// Keys owned by history/shipper and history/migrate.
var (
	// UploadPosition is the end of the last time range that was uploaded to the bucket.
	UploadPosition = newKey("ship/until", decimal)

	// UploadBarrier never exists. After a write with an unknown outcome, the leader deletes it to
	// wait until all of its earlier writes have been applied.
	UploadBarrier = newKey("ship/barrier", marker)

	// Migrations holds, by node ID, the progress of migrating that node's Prometheus data
	// directory.
	Migrations = newJSONMap("adopt/")
)
