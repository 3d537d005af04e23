// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package fileutil

// This file reads memory-mapped files without the risk of a crash.
//
// If the kernel cannot supply a page of a mapping, it sends SIGBUS, which ends a Go process. That
// happens on a bad sector, on a wrong checksum of btrfs or ZFS, and after a truncation. Go can turn
// the signal into a panic, but only on a goroutine that has asked for it. So a MappedFile never
// hands out its memory. It only copies from it, and any goroutine can use the copy.
//
// "make lint" forbids TSDB's readers of mapped files in other packages.

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

// ErrFault means that the kernel could not read or write a page of a mapping.
var ErrFault = errors.New("I/O error in a memory-mapped file")

// CatchFault runs access, and returns ErrFault where SIGBUS would have killed the process. It does
// not protect the goroutines that access starts.
func CatchFault(access func()) (err error) {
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
	access()
	return nil
}

// ErrWriteFault means that the kernel rejected a write to a memory-mapped file.
var ErrWriteFault = errors.New("cannot write to a memory-mapped file; the disk is full or failing")

// CatchWriteFault runs write, which writes to a memory-mapped file, and returns ErrWriteFault where
// SIGBUS would have killed the process. Allocating the file in advance does not prevent that
// signal, because a copy-on-write file system needs new space for every change.
//
// pwrite would return an error too, but every query and scrape would then make system calls that
// wait for a slow disk.
func CatchWriteFault(write func()) error {
	if CatchFault(write) != nil {
		return ErrWriteFault
	}
	return nil
}

// MappedFile is a file that is mapped for reading. It holds no file descriptor. Safe for concurrent
// use, except for Close.
type MappedFile struct {
	name string
	data []byte
}

// OpenMapped maps a file.
func OpenMapped(name string) (*MappedFile, error) {
	f, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() == 0 {
		return &MappedFile{name: name}, nil // The kernel does not map an empty file.
	}
	data, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return nil, &os.PathError{Op: "mmap", Path: name, Err: err}
	}
	return &MappedFile{name, data}, nil
}

// Size returns the size that the file had when it was opened.
func (f *MappedFile) Size() int64 { return int64(len(f.data)) }

// ReadAt implements io.ReaderAt.
func (f *MappedFile) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset < 0 || offset > f.Size() {
		return 0, io.EOF
	}
	if err := CatchFault(func() { n = copy(p, f.data[offset:]) }); err != nil {
		return 0, fmt.Errorf("read %s at offset %d: %w", f.name, offset, err)
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// ReleasePages removes the file from the resident memory of the process, but not from the page cache.
func (f *MappedFile) ReleasePages() error { return unix.Madvise(f.data, unix.MADV_DONTNEED) }

// Close unmaps the file.
func (f *MappedFile) Close() error {
	data := f.data
	f.data = nil
	if data == nil {
		return nil
	}
	return unix.Munmap(data)
}
