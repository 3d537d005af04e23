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
