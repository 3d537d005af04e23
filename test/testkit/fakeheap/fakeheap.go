// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package fakeheap makes a memory policy independent of the memory that the test itself uses.
package fakeheap

// Empty is a memory.Heap that holds nothing. Its value is the memory limit in bytes.
type Empty int64

// Limit returns the memory limit.
func (h Empty) Limit() int64 { return int64(h) }

// Live reports that the only garbage collection found no live memory.
func (Empty) Live() (bytes int64, collections uint64) { return 0, 1 }

// Collect does nothing.
func (Empty) Collect() {}
