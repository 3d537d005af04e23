// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"cmp"
	"syscall"
)

// blockUnit returns the unit of the block counts in s. Bsize is only the preferred size of a
// transfer, which is 256 times larger on the bind mounts of Docker Desktop.
func blockUnit(s *syscall.Statfs_t) int64 { return int64(cmp.Or(s.Frsize, s.Bsize)) }
