// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package diskspace

// Min returns the number of bytes that are kept free, or 0 if the disk is not monitored.
//
// Deprecated: This is the value that was passed to New.
func (d *Disk) Min() int64 { return d.minFree }
