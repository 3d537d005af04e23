// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package targets serves the lists of targets and scrape pools. Each node knows only the targets that
// it scrapes, so it splits its list into batches, and the batches of all nodes are merged.
//
// Prometheus's handlers build a whole response in memory, and cannot be paused. So a node calls them
// once for each small targetBatch of its targets, and sends each response as a frame. The node that
// serves the client copies the targets from these responses without decoding their labels. It gets
// its own responses without a connection.
//
// The nodes learn of a move at different times, so each also sends the targets that have just left
// it, and the merge keeps the entry with the latest scrape (moves.go).
//
// A target that has moved to another node keeps the result of its last scrape. If its former node
// is gone, the cause of a failed scrape is unknown until the next one. The list of metadata lacks a
// moved target until its next scrape, and has a warning until then.
//
// If a node does not start to respond within 5 seconds, or then stalls for 30, its targets are
// missing from the list, and a warning names it.
package targets
