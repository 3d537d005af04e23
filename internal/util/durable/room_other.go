// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !(linux || darwin || freebsd)

package durable

import "math"

// Room does not know on this system.
func Room(string) (free, total int64, err error) { return math.MaxInt64, math.MaxInt64, nil }
