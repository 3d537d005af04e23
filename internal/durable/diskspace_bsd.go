// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build darwin || freebsd

package durable

import "syscall"

// blockUnit returns the unit of the block counts in s.
func blockUnit(s *syscall.Statfs_t) int64 { return int64(s.Bsize) }
