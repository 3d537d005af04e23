// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package clone tells a copy of a data directory from a node that has moved.
//
// Both have the IDs of the original and know its peers. A clone would take the original's place at
// its next restart, and the two would share one vote. So each directory records where its node has
// run, and a node that finds another copy in its place writes a marker that prevents all further
// starts.
//
// A clone that started while its original was down can look exactly like a node that has moved, and
// the original like a retired machine. So the copy that has caught up with the cluster keeps its
// place, and the operator decides whether the other one should replace it.
package clone
