// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package inflight

import (
	"errors"
	"runtime/debug"
)

// ErrFault means that the kernel rejected a write to a memory-mapped file.
var ErrFault = errors.New("cannot write to a memory-mapped file; the disk is full or failing")

// CatchFault runs write, which writes to a memory-mapped file, and returns ErrFault where SIGBUS
// would have killed the process. Allocating the file in advance does not prevent that signal, because
// a copy-on-write file system needs new space for every change.
//
// pwrite would return an error too, but every query and scrape would then make system calls that
// wait for a slow disk.
func CatchFault(write func()) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover().(type) {
		case nil:
		case interface{ Addr() uintptr }:
			err = ErrFault
		default:
			panic(r)
		}
	}()
	write()
	return nil
}
