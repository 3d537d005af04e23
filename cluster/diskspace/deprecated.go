// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskspace

import (
	"fmt"

	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// Min returns the number of bytes that are kept free, or 0 if the disk is not monitored.
//
// Deprecated: This is the value that was passed to New.
func (d *Disk) Min() int64 { return d.minFree }

// RefusesEntries is the former name of [Disk.RejectsEntries].
//
// Deprecated: Use RejectsEntries.
func (d *Disk) RefusesEntries() bool { return d.RejectsEntries() }

// MajorityHasRoom is the former name of [Disk.QuorumHasSpace].
//
// Deprecated: Use QuorumHasSpace.
func (d *Disk) MajorityHasRoom() bool { return d.QuorumHasSpace() }

// Compare is the former name of [Disk.UpdateQuorum].
//
// Deprecated: Use UpdateQuorum.
func (d *Disk) Compare(voters, withSpace, low int) { d.UpdateQuorum(voters, withSpace, low) }

// Fits returns an error that wraps durable.ErrDiskFull if writing that many more bytes to dir would
// leave less than --storage.min-free. It returns nil if free space cannot be determined.
//
// Deprecated: Reserve the space in cluster.Node.DiskBudget, which accounts for other operations.
func (d *Disk) Fits(dir string, bytes int64) error {
	free, _, err := d.statfs(dir)
	if err != nil || free >= bytes+d.minFree {
		return nil
	}
	return fmt.Errorf("%w: %d bytes free, but %d are needed: %d for the new data and %d for --storage.min-free",
		durable.ErrDiskFull, free, bytes+d.minFree, bytes, d.minFree)
}

// CheckStart returns an error if less than an eighth of --storage.min-free is free.
//
// Deprecated: A node starts with any amount of free space.
func (d *Disk) CheckStart() error {
	d.Measure()
	if needed := d.minFree / 8; !d.measureFailed && d.Free() < needed {
		return fmt.Errorf("%w: %d bytes free, want %d (an eighth of --storage.min-free)", durable.ErrDiskFull, d.Free(), needed)
	}
	return nil
}

// RejectsEntries reports whether the level is Critical, or is Low while a quorum has space.
//
// Deprecated: Whether a follower accepts entries also depends on their kind.
func (d *Disk) RejectsEntries() bool {
	return d.Level() == Critical || d.Level() == Low && d.QuorumHasSpace()
}

// DrainsScrapes returns false.
//
// Deprecated: A shortage stops scrapes at once, and the nodes copy them outside the log.
func (d *Disk) DrainsScrapes() bool { return false }
