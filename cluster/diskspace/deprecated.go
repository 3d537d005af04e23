// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskspace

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
