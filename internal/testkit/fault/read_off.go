// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !simulation

package fault

import "github.com/prometheus/prometheus/tsdb/chunkenc"

// Read does nothing without the build tag "simulation".
func Read(string, int) {}

// ChunkReads returns pool without the build tag "simulation".
func ChunkReads(_ string, pool chunkenc.Pool) chunkenc.Pool { return pool }
