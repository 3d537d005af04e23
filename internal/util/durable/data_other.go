// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build !linux

package durable

import "os"

// SyncData is a whole sync on this system.
func SyncData(f *os.File) error { return f.Sync() }
