// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package ship maintains a cluster's long-term storage in an object storage bucket. The leader runs
// the following tasks and records their results in the catalog (see package catalog). Each task
// fails and retries independently.
//
//   - changes.go turns deletes into masks, and imports into ranges to upload.
//   - record.go writes the owner record, which detects a second writer and a wrong bucket.
//   - reconcile.go compares the catalog with the bucket.
//   - upload.go uploads local samples, two hours at a time.
//   - verify.go verifies blocks that are suspected to be corrupt.
//   - match.go finds the blocks that have samples matching a delete.
//   - expire.go finds the blocks that have series which the retention policy has expired.
//   - compact.go compacts the cluster's own blocks, and rewrites blocks to remove such samples.
//     plan.go chooses the blocks, and rewrite.go replaces them.
//   - dispose.go marks and deletes blocks. No other code does.
//
// The cluster reads every block that has its external labels, but changes only the blocks that it
// wrote or that an operator has adopted; see catalog.Block.Writable.
//
// Any node may upload imported samples that are older than the local retention (upload_old.go).
// Package cold queries the blocks, package bucket defines their layout, and package backup makes
// copies of a cluster that queries do not read.
//
// A context parameter named term is canceled when this node loses leadership, and carries the
// fencing term for writes to the catalog.
package ship
