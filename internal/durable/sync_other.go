// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package durable

import "os"

// SyncData falls back to a full fsync on this platform.
func SyncData(f *os.File) error { return f.Sync() }

// Evict does nothing, because this platform has no portable way to drop cached pages.
func Evict(string) {}
