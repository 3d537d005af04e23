// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package memory holds the memory policy of a node, and reads the limits of its control groups
// (cgroups*.go). Every node holds every series, and work fails over, so a load that runs one node
// out of memory would crash the others too.
//
// Each Consumer reports the bytes that it holds to the node's Policy, and asks for its Allowance
// before it grows. All shares of the memory limit are defined in this package. There are three
// kinds of consumers:
//
//   - Retained data, such as series, cannot be freed on demand. It shares one pool whose size does
//     not depend on the momentary load. When the pool is full, growth is rejected.
//   - Samples can be flushed to disk, so they are never rejected.
//   - Work in progress, such as a query, waits or fails when it exceeds its allowance.
//
// Samples and each kind of work have a guaranteed share, and may also use whatever is free.
//
// A query reserves memory for its series, steps and response, and reserves more as it runs. If
// other work holds that memory, the query drops its intermediate results, waits, and starts again.
//
// The blocks of a backup are written like those of a flush: one series at a time, without reserving
// query memory. A memtable that is flushed meanwhile stays in memory until the block is complete.
// If the node is about to run out of memory, it aborts the block, and the command retries.
package memory
