// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package durable

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"syscall"
)

// ErrWrite is a write or a sync that the disk has failed. After it nobody knows
// what is on the disk, so it is not tried again.
var ErrWrite = errors.New("the disk has failed a write")

// Refused tells that the system has refused something, or did not answer in time: permissions, too many open files, no
// memory, a disk that fails. That says nothing about what is in a file, so nothing may be taken for damaged because of it.
func Refused(err error) bool {
	if errors.Is(err, ErrDamaged) {
		return false
	}
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return true
	}
	// These do tell of a file: it is missing, is something else, or is too short for what is said to be in it.
	telling := []syscall.Errno{
		syscall.ENOENT, syscall.EEXIST, syscall.ENOTDIR, syscall.EISDIR, syscall.EINVAL, syscall.ENOTEMPTY, syscall.ENAMETOOLONG,
	}
	var errno syscall.Errno
	return errors.As(err, &errno) && !slices.Contains(telling, errno)
}

// Explain adds to an error of the system what an operator can do about it, if that is known; dir is the data directory.
func Explain(err error, dir string) error {
	if advice := Advice(err, dir); advice != "" && !strings.Contains(err.Error(), advice) {
		return fmt.Errorf("%w; %s", err, advice)
	}
	return err
}

// Advice says what an operator can do about an error of the system, below the data directory dir; "" if there is nothing
// to say.
func Advice(err error, dir string) string {
	var errno syscall.Errno
	errors.As(err, &errno)
	switch errno {
	case syscall.EACCES, syscall.EPERM:
		return fmt.Sprintf("this process runs as user %d and needs all files below the data directory: chown -R %d:%d %s", os.Getuid(), os.Getuid(), os.Getgid(), dir)
	case syscall.EMFILE, syscall.ENFILE:
		return "raise the limit of open files (ulimit -n, LimitNOFILE= of systemd)"
	case syscall.ENOMEM:
		return "there is too little memory, or more files are mapped than vm.max_map_count allows"
	case syscall.EROFS:
		return "the file system is mounted read-only; the kernel's log may tell why"
	case syscall.EIO:
		return "the disk or its connection fails, see the kernel's log; if it has to be replaced, start with an empty data directory, and this node gets everything from the others"
	}
	return ""
}

// Missing makes the error of a file that should be there and is not an ErrDamaged. Any other error stays as it is: the file
// may well be good.
func Missing(err error) error {
	if err == nil || Refused(err) || errors.Is(err, ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// MarkDamage makes an error that comes from a wrong checksum, which TSDB tells by
// text only, an ErrDamaged.
func MarkDamage(err error) error {
	if err == nil || errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "checksum") {
		return err
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// MarkWrite makes an error that comes from a write or a sync that the disk has
// failed (EIO) an ErrWrite. One of a read, which is damage, or of a full disk stays
// as it is.
func MarkWrite(err error) error {
	if errors.Is(err, ErrWrite) || !failedWrite(err) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrWrite, err)
}

func failedWrite(err error) bool {
	switch e := err.(type) {
	case *fs.PathError:
		return errors.Is(e.Err, syscall.EIO) && slices.Contains([]string{"write", "sync", "close"}, e.Op)
	case *os.LinkError, *os.SyscallError:
		return false
	case syscall.Errno: // fdatasync and fallocate give no more
		return e == syscall.EIO
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), failedWrite)
	case interface{ Unwrap() error }:
		return failedWrite(e.Unwrap())
	}
	return false
}
