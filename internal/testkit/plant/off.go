// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !plants

// Package plant defines injected bugs for mutation testing. Each one switches to a deliberately
// wrong code path, modeled on a bug that has occurred in a real database. "make plants" enables one
// bug at a time and requires the suite listed for it in test/tools/scripts/plants.sh to fail. A bug that
// no suite detects means that a test is missing.
//
// In a normal build all bugs are the constant false, so the compiler removes the wrong code. With
// the build tag "plants", the environment variable DEUCALION_PLANT names the bug to enable.
package plant

// The injected bugs. The value of DEUCALION_PLANT that enables each one is in parentheses.
const (
	// AckBeforeCommit (ack-before-commit): a write is acknowledged as soon as it is proposed.
	AckBeforeCommit = false
	// StaleLinearizable (stale-linearizable): a follower uses its own applied index as the read
	// index.
	StaleLinearizable = false
	// IgnoreStaleness (ignore-staleness): a bounded-staleness read is served however stale the
	// node is.
	IgnoreStaleness = false
	// UnconfirmedLeader (unconfirmed-leader): the leader returns a read index without confirming
	// it with a quorum.
	UnconfirmedLeader = false
	// PublishEarly (publish-early): the applied index is published before the entries are applied.
	PublishEarly = false
	// HeartbeatFastPath (heartbeat-fast-path): Raft handles heartbeats outside its main loop
	// (raft#695).
	HeartbeatFastPath = false
	// SkipLogFsync (skip-log-fsync): log entries are acknowledged without being synced.
	SkipLogFsync = false
	// ApplyTwice (apply-twice): a snapshot records an index a few entries older than its state.
	ApplyTwice = false
	// LoseDeleteAtFlush (lose-delete-at-flush): deletes in a frozen memtable are not applied to
	// the flushed blocks.
	LoseDeleteAtFlush = false
	// LoseDeleteAtCompaction (lose-delete-at-merge): deletes during a compaction are not applied to
	// its output.
	LoseDeleteAtCompaction = false
	// ForgetOutOfOrder (forget-out-of-order): out-of-order samples are stored but never returned.
	ForgetOutOfOrder = false
	// StaleSeriesRef (stale-series-ref): a series keeps its reference into a memtable that was
	// dropped.
	StaleSeriesRef = false
	// IgnoreChecksum (ignore-checksum): snapshot checksums are not verified.
	IgnoreChecksum = false
	// RestoreKeepsTables (restore-keeps-tables): restoring the leader's snapshot replaces the
	// samples but not the tables.
	RestoreKeepsTables = false
	// ForgetMissedDeletes (forget-missed-deletes): deletes that a node missed are not applied to
	// the blocks that it keeps.
	ForgetMissedDeletes = false
	// VoteAfterStateLoss (vote-without-memory): a node votes after losing its persistent Raft
	// state.
	VoteAfterStateLoss = false
	// BlindDigest (blind-digest): the consistency check ignores sample values.
	BlindDigest = false
	// IgnoreLogChecksum (ignore-log-checksum): Raft log checksums are not verified.
	IgnoreLogChecksum = false
	// HideForeignBlocks (hide-foreign-blocks): local samples hide other writers' blocks for the
	// same time range.
	HideForeignBlocks = false
)

// CrashOn does nothing without the build tag "plants". With the tag, it crashes the process when a
// configured operation starts.
func CrashOn(_, _ string) {}

// CacheIgnores (cache-ignores-CAUSE) reports whether the result cache misses one cause of changes.
func CacheIgnores(_ string) bool { return false }
