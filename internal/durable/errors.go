// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

// ErrCorrupt indicates that data that this node has acknowledged is corrupt or missing.
var ErrCorrupt = errors.New("data directory is corrupt")

// ErrDiskFull indicates that there is not enough free disk space. The operation can be retried
// later.
var ErrDiskFull = errors.New("disk is full")

// ErrWrite indicates that a write or sync failed with an I/O error. The contents of the disk are
// unknown afterward, so the operation must not be retried.
var ErrWrite = errors.New("disk write failed")

// IsNoSpace reports whether a system call failed because the disk or the user's quota is full.
func IsNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IsReadFailure reports whether a disk that otherwise works has failed to return the contents of a
// file. That counts as corruption, because it is how a bad sector, btrfs and ZFS report a wrong checksum.
func IsReadFailure(err error) bool {
	e, ok := errors.AsType[*fs.PathError](err)
	return ok && e.Op == "read" && errors.Is(e.Err, syscall.EIO) && !hasFailed(filepath.Dir(e.Path))
}

// hasFailed reports whether the disk of dir fails a write too. It may then only be disconnected, even
// on all nodes at once, and return with intact files.
func hasFailed(dir string) bool {
	err := errors.Join(os.Chtimes(dir, time.Now(), time.Time{}), SyncDir(dir))
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EROFS)
}

// IsSystemError reports whether err is a failure of the operating system or a timeout, such as
// missing permissions, too many open files or lack of memory. Such an error says nothing about the
// contents of a file, so it must not be treated as corruption.
func IsSystemError(err error) bool {
	if errors.Is(err, ErrCorrupt) || IsReadFailure(err) {
		return false
	}
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return true
	}
	// These errors do describe the file: it is missing, has the wrong type or is too short.
	aboutFile := []syscall.Errno{
		syscall.ENOENT, syscall.EEXIST, syscall.ENOTDIR, syscall.EISDIR, syscall.EINVAL, syscall.ENOTEMPTY, syscall.ENAMETOOLONG,
	}
	var errno syscall.Errno
	return errors.As(err, &errno) && !slices.Contains(aboutFile, errno)
}

// WithAdvice appends the result of Advice to err, unless it is empty or already included. dir is
// the data directory.
func WithAdvice(err error, dir string) error {
	advice := Advice(err, dir)
	var earlier advisedError
	included := errors.As(err, &earlier) && earlier.advice == advice
	if advice == "" || included {
		return err
	}
	return advisedError{err, advice}
}

type advisedError struct {
	err    error
	advice string
}

func (e advisedError) Error() string { return e.err.Error() + "; " + e.advice }

func (e advisedError) Unwrap() error { return e.err }

// Advice returns a remedy that an operator can apply for an operating system error, or "" if none
// is known. dir is the data directory.
func Advice(err error, dir string) string {
	var errno syscall.Errno
	errors.As(err, &errno)
	switch errno {
	case syscall.EACCES, syscall.EPERM:
		file, hasPath := errors.AsType[*fs.PathError](err)
		if hasPath && strings.HasPrefix(file.Path, "/etc/") && !strings.HasPrefix(dir, "/etc/") {
			return fmt.Sprintf("this process runs as user %d, which must be able to read that file", os.Getuid())
		}
		return fmt.Sprintf("this process runs as user %d and needs access to all files in the data directory: chown -R %d:%d %s",
			os.Getuid(), os.Getuid(), os.Getgid(), dir)
	case syscall.EMFILE, syscall.ENFILE:
		return "raise the open file limit (ulimit -n, or LimitNOFILE= in systemd)"
	case syscall.ENOMEM:
		return "the system is out of memory, or more files are memory-mapped than vm.max_map_count allows"
	case syscall.EROFS:
		return "the file system is mounted read-only; check the kernel log for the cause"
	case syscall.EIO:
		return "the disk or its connection is failing, check the kernel log; if a quorum of the other nodes is intact, " +
			"replace the disk and this node will copy all data from them; otherwise copy the data directory to another disk and run deucalion recover"
	}
	return ""
}

// MarkMissing wraps the error from opening a file that must exist in ErrCorrupt. Errors for which
// IsSystemError is true are returned unchanged, because the file may be intact.
func MarkMissing(err error) error {
	if err == nil || IsSystemError(err) || errors.Is(err, ErrCorrupt) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// MarkWriteFailure wraps err in ErrWrite if a write or sync failed with EIO. Other errors are
// returned unchanged, including read errors (which count as corruption) and a full disk.
func MarkWriteFailure(err error) error {
	if errors.Is(err, ErrWrite) || !failedWrite(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrWrite, err)
}

func failedWrite(err error) bool {
	switch e := err.(type) {
	case *fs.PathError:
		return errors.Is(e.Err, syscall.EIO) && slices.Contains([]string{"write", "sync", "close", "mkdir"}, e.Op)
	case *os.LinkError, *os.SyscallError:
		return false
	case syscall.Errno: // fdatasync and fallocate return a bare errno.
		return e == syscall.EIO
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), failedWrite)
	case interface{ Unwrap() error }:
		return failedWrite(e.Unwrap())
	}
	return false
}
