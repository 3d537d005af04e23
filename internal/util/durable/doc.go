// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package durable writes files that survive a power failure. What it has returned from is on the disk, and a file that it
// replaces is the old one or the new one, never a part of it.
//
// A file lasts when it was synced and its directory was synced after it: the name is the directory's data. So whoever makes
// a tree of files syncs them first, then the directories (SyncTree), and gives the tree its final name last.
package durable
