// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fsm is the replicated state machine. It applies Raft log entries, such as samples,
// deletes and settings, to local storage, and decides which samples are accepted.
//
// The state is a pure function of the log. Apply does not depend on the wall clock, random numbers,
// map iteration order or local configuration; the proposer of an entry puts any such values into
// the entry. The physical layout of the samples is left to package storage. It differs between
// nodes, but never affects query results.
//
// Package entry defines the format of log entries, and package snapshot the format of snapshots.
// Packages exemplars and families store the exemplars and the metadata of metric families.
// DESIGN.md explains the reasons behind the design.
//
// # Groups of files
//
//	apply*.go     apply the entries
//	batch*.go     build and commit the entries of a write
//	digest*.go    hash the state, so that nodes can check their consistency
//	limit*.go     enforce the series limit
//	refusals*.go  record the samples of recent entries that were not stored
//
// # Series IDs
//
// The FSM assigns series IDs in log order and never reuses them. A proposer looks up each series in
// its local copy of the series table and writes the ID into the entry. For a series that it does
// not find, it includes the labels instead.
//
// A cutoff entry drops the series that have been idle for so long that no admissible sample can
// collide with their old ones (see admission.go). An entry that still uses a dropped ID is rejected
// as a whole, and its Batch proposes it again with labels.
//
// # Writing
//
// A Batch collects the samples of one request, filters out those that the local state already
// shows to be retries or rejections, and commits the rest through a Proposer. A KVWriter commits
// changes to the replicated key-value store; see package fsm/kv.
//
// # Concurrency
//
// Apply, Publish, Snapshot and Restore must be called from a single goroutine, the apply goroutine.
// The other methods of FSM are safe for concurrent use unless documented otherwise. Tombstone
// cleanups, user snapshots and digests run on background goroutines, which Close waits for.
package fsm
