// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package assign decides which node scrapes each target. It has three decisions:
//
//  1. StepLeader chooses the set of scraping nodes, which the leader commits to the Raft log.
//  2. Step derives a node's role and its Assignment from the newest committed set.
//  3. Assignment.Owner and Assignment.LocalOwner name the node that scrapes a target.
//
// Each is a function of its arguments, and modifies none of them. The package has no clock, lock or
// goroutine: package scrape observes the cluster and acts on the results. Nodes of the previous
// release must arrive at the same owners, so the hashes and the ranking must not change.
//
// The scenarios in testdata show the corner cases, with inputs beside outputs.
package assign
