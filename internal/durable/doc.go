// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package durable is the only way to write a file that must survive a power failure, which
// TestFilesAreWrittenDurably enforces. It also classifies disk errors.
//
// A file survives only if its contents and every directory entry on its path have been synced.
// ReplaceFile, Rename, MkdirAll, Remove and their variants sync all that they change.
//
// Create, WriteFile and Link build a tree of files, so they leave the directories to one final call
// of SyncDirs. The caller then publishes the tree with Rename. Package test/robustness/syncorder checks this
// order.
package durable
