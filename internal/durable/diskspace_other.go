// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !(linux || darwin || freebsd)

package durable

import "math"

// DiskSpace reports unlimited space, because free disk space cannot be determined on this platform.
func DiskSpace(string) (free, total int64, err error) { return math.MaxInt64, math.MaxInt64, nil }
