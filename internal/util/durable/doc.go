// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package durable writes files that survive a power failure, and classifies disk errors. Data is on
// disk when a function returns, and files are replaced atomically.
//
// A new file is durable only after both the file and then its directory have been synced, because
// the file name is part of the directory. To create a tree of files, sync the files first, then the
// directories (see SyncTree), and finally rename the tree into place.
package durable
