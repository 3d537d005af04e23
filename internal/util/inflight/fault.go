// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package inflight

import (
	"errors"

	"github.com/deucaliondb/deucalion/internal/util/mapped"
)

// ErrFault means that the kernel rejected a write to a memory-mapped file.
var ErrFault = errors.New("cannot write to a memory-mapped file; the disk is full or failing")

// CatchFault runs write, which writes to a memory-mapped file, and returns ErrFault where SIGBUS
// would have killed the process. Allocating the file in advance does not prevent that signal, because
// a copy-on-write file system needs new space for every change.
//
// pwrite would return an error too, but every query and scrape would then make system calls that
// wait for a slow disk.
func CatchFault(write func()) error {
	if mapped.Catch(write) != nil {
		return ErrFault
	}
	return nil
}
