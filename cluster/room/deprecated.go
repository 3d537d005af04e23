// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package room is the former name of package diskspace.
//
// Deprecated: Use github.com/deucaliondb/deucalion/cluster/diskspace.
package room

import (
	"log/slog"

	"github.com/deucaliondb/deucalion/cluster/diskspace"
)

type (
	// Disk is an alias of [diskspace.Disk].
	Disk = diskspace.Disk
	// Level is an alias of [diskspace.Level].
	Level = diskspace.Level
)

// The values of Level.
const (
	OK       = diskspace.OK
	Low      = diskspace.Low
	Critical = diskspace.Critical
)

// DefaultMinFree calls [diskspace.DefaultMinFree].
func DefaultMinFree(dir string) int64 { return diskspace.DefaultMinFree(dir) }

// New calls [diskspace.New].
func New(dir string, minFree int64, usage func(dir string) (free, total int64, err error), logger *slog.Logger) *Disk {
	return diskspace.New(dir, minFree, usage, logger)
}
