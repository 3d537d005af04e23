// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package kill tests failover by repeatedly killing the leader under load. After each kill, the
// next write must be acknowledged promptly. At the end, every node must have every acknowledged
// sample and no sample that was never sent, and the consistency check must pass.
//
// DEUCALION_FAILOVERS sets the number of kills (3 by default). DEUCALION_RACE=1 runs the nodes with
// the race detector.
package kill
