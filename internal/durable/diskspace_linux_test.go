// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBlockUnitIgnoresTheTransferSize(t *testing.T) {
	require.EqualValues(t, 4096, blockUnit(&syscall.Statfs_t{Bsize: 1 << 20, Frsize: 4096}))
	require.EqualValues(t, 512, blockUnit(&syscall.Statfs_t{Bsize: 512}))
}

func TestNoSpaceWithoutInodes(t *testing.T) {
	free := func(inodes, freeInodes uint64) int64 {
		bytes, _ := spaceOf(&syscall.Statfs_t{Frsize: 512, Bavail: 2, Files: inodes, Ffree: freeInodes})
		return bytes
	}
	require.Zero(t, free(10000, 3))
	require.EqualValues(t, 1024, free(10000, 500))
	require.EqualValues(t, 1024, free(0, 0))
}
