// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/internal/durable"
)

// A failed flush removes its partial output. Otherwise retries on a full disk could never succeed.
func TestFailedFlushLeavesNothing(t *testing.T) {
	writes := 0
	x := openStore(t, Options{Manual: true, afterWrite: func(err error) error {
		if writes++; writes%2 == 0 && writes < 10 {
			return syscall.ENOSPC
		}
		return err
	}})
	x.fill("a", base, 10)
	x.fill("a", base+partition, 10)
	want := x.all()
	x.freeze()
	for range 4 {
		_, err := x.FlushOne()
		require.ErrorIs(t, err, syscall.ENOSPC)
		x.noLeftovers()
	}
	x.flush()
	require.Len(t, x.BlockMetas(), 2)
	require.Equal(t, want, x.all())
	x.noLeftovers()
}

func TestMarkWrite(t *testing.T) {
	// Both reading and writing an unmapped address in /proc/self/mem fail with EIO.
	mem, err := os.OpenFile("/proc/self/mem", os.O_RDWR, 0)
	if err != nil {
		t.Skip(err)
	}
	defer mem.Close()
	_, written := mem.Write([]byte{1})
	_, read := mem.Read(make([]byte, 1))
	require.ErrorIs(t, written, syscall.EIO)
	require.ErrorIs(t, read, syscall.EIO)
	cleaned := errors.Join(&fs.PathError{Op: "remove", Path: "x", Err: syscall.ENOTEMPTY}, fmt.Errorf("write: %w", written))
	for _, err := range []error{written, cleaned, fmt.Errorf("sync: %w", syscall.EIO), &fs.PathError{Op: "sync", Path: "x", Err: syscall.EIO}} {
		require.ErrorIs(t, durable.MarkWriteFailure(err), durable.ErrWrite)
		require.ErrorIs(t, durable.MarkWriteFailure(err), syscall.EIO)
	}
	for _, err := range []error{nil, read, syscall.ENOSPC, &fs.PathError{Op: "write", Path: "x", Err: syscall.ENOSPC}, errors.Join(read, syscall.ENOSPC)} {
		require.Equal(t, err, durable.MarkWriteFailure(err))
	}
}

// A disk write error is reported to OnWriteError, and the flush is not retried.
func TestFailedFlushIsNotRetried(t *testing.T) {
	var tries atomic.Int64
	reported := make(chan error, 10)
	x := openStore(t, Options{
		OnWriteError: func(err error) { reported <- err },
		afterWrite:   func(error) error { tries.Add(1); return &fs.PathError{Op: "sync", Path: "index", Err: syscall.EIO} },
	})
	x.fill("a", base, 10)
	x.freeze()
	select {
	case err := <-reported:
		require.ErrorIs(t, err, durable.ErrWrite)
	case <-time.After(deadline):
		require.FailNow(t, "OnWriteError was not called")
	}
	kick(x.kickFlush)
	x.add("a", base+60*60_000, 1)
	x.freeze()
	time.Sleep(2 * retryMin) // Long enough for a retry to have happened.
	require.EqualValues(t, 1, tries.Load())
	require.Empty(t, reported)
	require.NotEmpty(t, x.all(), "queries must keep working")
}

func TestRefused(t *testing.T) {
	for _, err := range []error{
		syscall.EACCES, syscall.EPERM, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.EIO, syscall.ETIMEDOUT, syscall.EAGAIN,
		syscall.ESTALE, syscall.ENOSPC, syscall.EROFS, os.ErrDeadlineExceeded, context.DeadlineExceeded, context.Canceled,
	} {
		require.True(t, durable.IsSystemError(fmt.Errorf("open index: %w", &fs.PathError{Op: "open", Path: "index", Err: err})), err)
	}
	for _, err := range []error{
		nil, syscall.ENOENT, io.ErrUnexpectedEOF, io.EOF, errors.New("checksum mismatch"), syscall.EINVAL, syscall.ENOTDIR,
		errors.Join(durable.ErrCorrupt, syscall.EMFILE),
	} {
		require.False(t, durable.IsSystemError(err), err)
	}
	require.ErrorContains(t, durable.WithAdvice(syscall.EACCES, "/data"), "chown -R")
	require.ErrorContains(t, durable.WithAdvice(durable.WithAdvice(syscall.EMFILE, "/data"), "/data"), "LimitNOFILE")
	require.Equal(t, io.EOF, durable.WithAdvice(io.EOF, "/data"))
	require.NoError(t, durable.WithAdvice(nil, "/data"))
}
